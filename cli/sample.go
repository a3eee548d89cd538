package cli

import (
	"bytes"
	"encoding/json"
	"fmt"
	"reflect"
	"strings"
)

// sample is JSON with every field that an output may have. Each value is the empty one of its type.
// The encoder itself names the fields, so tags, embedded types and own encodings count as they do for users.
func (o output) sample() (string, error) {
	full := reflect.New(reflect.TypeOf(o.value))
	populate(full.Elem())
	v := full.Interface()
	if o.item != "" {
		v = map[string]any{o.item: v}
	}
	raw, err := json.Marshal(v)
	if err != nil {
		return "", err
	}
	return emptied(json.NewDecoder(bytes.NewReader(raw)))
}

// populate leaves nothing in v that the encoder would omit as empty.
func populate(v reflect.Value) {
	switch kind := v.Kind(); {
	case kind == reflect.Struct:
		for i := range v.NumField() {
			populate(v.Field(i))
		}
	case !v.CanSet():
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		populate(v.Elem())
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		populate(v.Index(0))
	case kind == reflect.Array:
		populate(v.Index(0))
	case kind == reflect.String:
		v.SetString("x")
	case kind == reflect.Bool:
		v.SetBool(true)
	case v.CanInt(), v.CanUint(), v.CanFloat():
		v.Set(reflect.ValueOf(1).Convert(v.Type()))
	}
}

// emptied is the next value of a decoder, on one line, with "", 0 and false in place of what it holds.
func emptied(d *json.Decoder) (string, error) {
	token, err := d.Token()
	open, nests := token.(json.Delim)
	switch token.(type) {
	case string:
		return `""`, nil
	case float64:
		return "0", nil
	case bool:
		return "false", nil
	}
	if !nests {
		return "null", err
	}
	var parts []string
	for d.More() {
		name := ""
		if open == '{' {
			if token, err = d.Token(); err != nil {
				return "", err
			}
			name = fmt.Sprintf("%q: ", token)
		}
		value, err := emptied(d)
		if err != nil {
			return "", err
		}
		parts = append(parts, name+value)
	}
	end, err := d.Token()
	return fmt.Sprintf("%v%s%v", open, strings.Join(parts, ", "), end), err
}
