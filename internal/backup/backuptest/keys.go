package backuptest

import (
	"path/filepath"
	"testing"

	"github.com/sextantdisk/sextant/internal/testutil"
	"github.com/sextantdisk/sextant/volume/holder"
)

// NewHolder creates a key file, and returns the holders of its public key and of its secret.
func NewHolder(t testing.TB) (public, secret holder.Holder) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "key")
	name, err := holder.MakeFile(file)
	testutil.Must(t, err)
	public, err = holder.For(name, nil)
	testutil.Must(t, err)
	secret, err = holder.With(file, nil)
	testutil.Must(t, err)
	return public, secret
}
