package vfs

import (
	"errors"
	"slices"
	"syscall"
)

// ErrorClass classifies an operating system error by what it means for the disk.
type ErrorClass uint8

// The error classes.
const (
	// Good: there is no error.
	Good ErrorClass = iota
	// Full: the disk or its quota is full. The disk is healthy.
	Full
	// Scarce: the machine or this process is temporarily out of a resource, such as descriptors,
	// memory or time. This says nothing about the disk, and the same call may succeed later. Sync
	// is the exception: a failed Sync must never be retried.
	Scarce
	// Broken: the disk fails to read or write, or the file system has detected corruption.
	Broken
	// Refused: any other error, such as a missing file or a denied permission.
	Refused
)

// errorClasses lists the known errors. This is the only place that classifies them.
var errorClasses = []struct {
	class  ErrorClass
	errnos []syscall.Errno
}{
	{Full, []syscall.Errno{syscall.ENOSPC, syscall.EDQUOT}},
	{Scarce, []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS, syscall.EAGAIN, syscall.EINTR, syscall.ENOLCK}},
	{Broken, []syscall.Errno{syscall.EIO, syscall.EUCLEAN}},
}

// Classify classifies err by what it means for the disk that it came from.
func Classify(err error) ErrorClass {
	if err == nil {
		return Good
	}
	for _, v := range errorClasses {
		if slices.ContainsFunc(v.errnos, func(errno syscall.Errno) bool { return errors.Is(err, errno) }) {
			return v.class
		}
	}
	return Refused
}
