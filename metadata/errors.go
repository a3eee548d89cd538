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

// kinds maps block's kinds to numbers that never change, and to the gRPC
// codes that tools without our details show. Unavailable of the *operation*
// ("zone c lacks nodes") is FailedPrecondition: only what another member or
// a moment may cure is codes.Unavailable, which the client retries.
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

// Redirect is an error of a member that cannot answer now: another one, or
// the same one a little later, can. Its kind is block.Unavailable.
type Redirect struct {
	// Leader is the API address of the one to ask, or empty.
	Leader string
	// Reason is the message.
	Reason string
	// noAnswer is set if the member could not be reached, so that Reason is only a network error.
	noAnswer bool
}

func (r *Redirect) Error() string { return r.Reason }

// Unwrap gives the kind to errors.Is.
func (r *Redirect) Unwrap() error { return block.Unavailable }

// ToStatus makes of err what goes over gRPC: the message, a code, and an
// ErrorDetail with the kind. A nil error stays nil.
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

// FromStatus undoes ToStatus. Errors that gRPC itself makes (no connection,
// an answer that is no gRPC) become a Redirect if they are worth another
// try, or a Failure.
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
			return &Redirect{Leader: detail.Leader, Reason: st.Message()}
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
		return block.Wrap(block.Closed, context.Canceled, "metadata service: call given up")
	case codes.DeadlineExceeded:
		return block.Wrap(block.Unavailable, context.DeadlineExceeded, "metadata service: no answer in time")
	case codes.Unimplemented:
		return block.Errorf(block.Version, "metadata service: %s (another version of Sextant, or not Sextant, answers there)", st.Message())
	case codes.InvalidArgument:
		return block.Errorf(block.Invalid, "metadata service: %s", st.Message())
	}
	return block.Errorf(block.Unknown, "metadata service: %s (%s)", st.Message(), st.Code())
}

// untrusted is what is wrong with a certificate, or with who has none, if that is why gRPC has no
// connection. It comes quoted, behind what gRPC was doing.
func untrusted(message string) string {
	_, quoted, _ := strings.Cut(message, "desc = ")
	if text, err := strconv.Unquote(quoted); err == nil {
		message = text
	}
	_, why, _ := strings.Cut(message, access.Untrusted)
	return why
}
