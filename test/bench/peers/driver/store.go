// What the workloads need from a system. The build tag selects the file that implements it.

package main

import (
	"context"
	"errors"
)

var (
	errMissing = errors.New("RECORD_MISSING")
	errChanged = errors.New("VERSION_CHANGED")
)

type entry struct {
	value string
	// version is 0 for a key that does not exist.
	version int64
}

// store is one connection. Every read sees all acknowledged writes, and every write is atomic.
type store interface {
	// get fails with errMissing if the key does not exist.
	get(ctx context.Context, key string) error
	// scan reads up to limit entries from a key on, and fails with errMissing if there is none.
	scan(ctx context.Context, from string, limit int64) error
	list(ctx context.Context, prefix string) (map[string]entry, error)
	put(ctx context.Context, key, value string) error
	// putIf returns the new version, or fails with errChanged.
	putIf(ctx context.Context, key, value string, version int64) (int64, error)
	putAll(ctx context.Context, keys, values []string) error
	// update reads two keys, and replaces their values with the result of change, in a serializable transaction.
	update(ctx context.Context, keys [2]string, change func(values [2]string) ([2]string, error)) error
	close()
}
