package metadata

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/sextantdisk/sextant/internal/block"
	"github.com/sextantdisk/sextant/metadata/access"
	pb "github.com/sextantdisk/sextant/metadata/metadatapb"
)

// kinds maps the error kinds of package block to stable wire numbers, and to the gRPC codes shown
// by tools that cannot decode the error details. block.Unavailable (such as "zone c lacks nodes")
// maps to codes.FailedPrecondition, because the client retries codes.Unavailable. That code is
// reserved for errors that another member or a short wait may resolve.
var kinds = []struct {
	kind block.Kind
	wire pb.ErrorKind
	code codes.Code
}{
	{block.Unknown, pb.ErrorKind_ERROR_KIND_UNKNOWN, codes.Unknown},
	{block.Invalid, pb.ErrorKind_ERROR_KIND_INVALID, codes.InvalidArgument},
	{block.NotFound, pb.ErrorKind_ERROR_KIND_NOT_FOUND, codes.NotFound},
	{block.Exists, pb.ErrorKind_ERROR_KIND_EXISTS, codes.AlreadyExists},
	{block.Fenced, pb.ErrorKind_ERROR_KIND_FENCED, codes.Aborted},
	{block.Stale, pb.ErrorKind_ERROR_KIND_STALE, codes.Aborted},
	{block.Mismatch, pb.ErrorKind_ERROR_KIND_MISMATCH, codes.FailedPrecondition},
	{block.Corrupt, pb.ErrorKind_ERROR_KIND_CORRUPT, codes.DataLoss},
	{block.NoSpace, pb.ErrorKind_ERROR_KIND_NO_SPACE, codes.ResourceExhausted},
	{block.ReadOnly, pb.ErrorKind_ERROR_KIND_READ_ONLY, codes.FailedPrecondition},
	{block.Behind, pb.ErrorKind_ERROR_KIND_BEHIND, codes.FailedPrecondition},
	{block.Held, pb.ErrorKind_ERROR_KIND_HELD, codes.FailedPrecondition},
	{block.Closed, pb.ErrorKind_ERROR_KIND_CLOSED, codes.FailedPrecondition},
	{block.Unavailable, pb.ErrorKind_ERROR_KIND_UNAVAILABLE, codes.FailedPrecondition},
	{block.Version, pb.ErrorKind_ERROR_KIND_VERSION, codes.FailedPrecondition},
}

// Redirect is a retryable error: the member cannot answer now, but another member can, or the same
// member can a little later. Its kind is block.Unavailable.
type Redirect struct {
	// Leader is the API address of the member to ask next, or empty.
	Leader string
	// Reason is the error message.
	Reason string
	// Pending is set if the leader has answered, but must wait for longer than one attempt lasts.
	// The client then asks the same member again.
	Pending bool
	// noAnswer is set if the member could not be reached, so that Reason is only a network error.
	noAnswer bool
}

func (r *Redirect) Error() string { return r.Reason }

// Unwrap returns the error's kind, for errors.Is.
func (r *Redirect) Unwrap() error { return block.Unavailable }

// ToStatus converts err to a gRPC status with the message, a code, and an ErrorDetail that holds
// the kind. It returns nil for a nil error.
func ToStatus(err error) error {
	if err == nil {
		return nil
	}
	detail := &pb.ErrorDetail{}
	var code codes.Code
	var redirect *Redirect
	switch {
	case errors.As(err, &redirect):
		detail.Kind, detail.Retry, detail.Leader = pb.ErrorKind_ERROR_KIND_UNAVAILABLE, true, redirect.Leader
		detail.Pending = redirect.Pending
		code = codes.Unavailable
	case errors.Is(err, context.Canceled):
		code = codes.Canceled
	case errors.Is(err, context.DeadlineExceeded):
		code = codes.DeadlineExceeded
	default:
		detail.Kind, code = kindToPB(err)
	}
	st, attachErr := status.New(code, err.Error()).WithDetails(detail)
	if attachErr != nil {
		return status.Error(code, err.Error())
	}
	return st.Err()
}

func kindToPB(err error) (pb.ErrorKind, codes.Code) {
	kind := block.KindOf(err)
	for _, k := range kinds {
		if k.kind == kind {
			return k.wire, k.code
		}
	}
	return pb.ErrorKind_ERROR_KIND_UNKNOWN, codes.Unknown
}

func kindFromPB(wire pb.ErrorKind) block.Kind {
	for _, k := range kinds {
		if k.wire == wire {
			return k.kind
		}
	}
	return block.Unknown
}

// FromStatus is the inverse of ToStatus. An error that comes from gRPC itself, such as a failed
// connection or a reply that is not gRPC, becomes a Redirect if it is worth retrying, and an
// ordinary error with a block.Kind otherwise.
func FromStatus(err error) error {
	if err == nil {
		return nil
	}
	st, ok := status.FromError(err)
	if !ok {
		return err
	}
	for _, d := range st.Details() {
		detail, ok := d.(*pb.ErrorDetail)
		if !ok {
			continue
		}
		if detail.Retry {
			return &Redirect{Leader: detail.Leader, Reason: st.Message(), Pending: detail.Pending}
		}
		if kind := kindFromPB(detail.Kind); kind != block.Unknown {
			return block.Errorf(kind, "%s", st.Message())
		}
	}
	switch st.Code() {
	case codes.Unavailable:
		if why := untrusted(st.Message()); why != "" {
			return &Redirect{Reason: why}
		}
		return &Redirect{Reason: "metadata service: " + st.Message(), noAnswer: true}
	case codes.Canceled:
		return block.Wrap(block.Closed, context.Canceled, "metadata service: call canceled")
	case codes.DeadlineExceeded:
		return block.Wrap(block.Unavailable, context.DeadlineExceeded, "metadata service: no answer in time")
	case codes.Unimplemented:
		return block.Errorf(block.Version, "metadata service: %s (the server is another version of Sextant, or not Sextant)", st.Message())
	case codes.InvalidArgument:
		return block.Errorf(block.Invalid, "metadata service: %s", st.Message())
	}
	return block.Errorf(block.Unknown, "metadata service: %s (%s)", st.Message(), st.Code())
}

// untrusted returns the description of a bad or missing certificate if that is why gRPC could not
// connect, and "" otherwise. gRPC quotes the description, after a prefix that says what it was
// doing.
func untrusted(message string) string {
	_, quoted, _ := strings.Cut(message, "desc = ")
	if text, err := strconv.Unquote(quoted); err == nil {
		message = text
	}
	_, why, _ := strings.Cut(message, access.Untrusted)
	return why
}
