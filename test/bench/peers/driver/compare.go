// The workloads of test/bench/compare/workloads.ts, with the same keys and values.

package main

import (
	"context"
	"fmt"
	"math/rand"
	"strconv"
	"strings"
	"sync/atomic"
)

const (
	keyPrefix         = "key-"
	conditionalPrefix = "if-"
	// A prime step visits all keys equally often, in an order without locality.
	keyStep = 7919
)

// keySpace has the keys of one workload.
type keySpace struct {
	prefix string
	keys   []string
	turn   atomic.Int64
}

func newKeySpace(j job, prefix string) *keySpace {
	space := &keySpace{prefix: prefix, keys: make([]string, j.Records)}
	for index := range space.keys {
		space.keys[index] = paddedKey(prefix, strconv.Itoa(index), j.KeyBytes)
	}
	return space
}

func paddedKey(prefix, name string, bytes int) string {
	if bytes <= len(prefix)+len(name) {
		return prefix + name
	}
	return prefix + strings.Repeat("0", bytes-len(prefix)-len(name)) + name
}

// next returns the keys that follow in the cycle.
func (k *keySpace) next(count int) []string {
	keys := make([]string, count)
	turn := k.turn.Add(int64(count)) - int64(count)
	for index := range keys {
		keys[index] = k.keys[(turn+int64(index)+1)*keyStep%int64(len(k.keys))]
	}
	return keys
}

// fill writes all keys, in requests that are no larger than those of a bulk load.
func (k *keySpace) fill(ctx context.Context, s store, value func() string) error {
	size := 1 + batchRecords*valueBytes/(valueBytes+len(k.keys[0])+len(value()))
	for _, keys := range chunks(k.keys, size) {
		if err := s.putAll(ctx, keys, repeat(len(keys), value)); err != nil {
			return err
		}
	}
	return nil
}

func chunks(keys []string, size int) (all [][]string) {
	for len(keys) > size {
		all, keys = append(all, keys[:size]), keys[size:]
	}
	return append(all, keys)
}

func repeat(count int, value func() string) []string {
	values := make([]string, count)
	for index := range values {
		values[index] = value()
	}
	return values
}

func smallPuts(j job, d *dataSet) workload {
	space := newKeySpace(j, keyPrefix)
	return workload{run: func(ctx context.Context, w worker) error {
		return w.put(ctx, space.next(1)[0], d.value(w.random, j.ValueBytes))
	}}
}

func smallInserts(j job, d *dataSet) workload {
	return workload{run: func(ctx context.Context, w worker) error {
		return w.put(ctx, paddedKey("new-", keyOf(d.inserted.Add(1)), j.KeyBytes), d.value(w.random, j.ValueBytes))
	}}
}

func smallBatches(j job, d *dataSet) workload {
	space := newKeySpace(j, keyPrefix)
	return workload{run: func(ctx context.Context, w worker) error {
		return w.putAll(ctx, space.next(j.BatchKeys), repeat(j.BatchKeys, d.values(w.random, j.ValueBytes)))
	}}
}

func smallGets(j job, d *dataSet) workload {
	space := newKeySpace(j, keyPrefix)
	return workload{
		prepare: func(ctx context.Context, w worker) error { return space.fill(ctx, w, d.values(w.random, j.ValueBytes)) },
		run:     func(ctx context.Context, w worker) error { return w.get(ctx, space.next(1)[0]) },
	}
}

// conditionalPuts requires the version that it last wrote. No two puts in flight have the same key, so none should fail.
func conditionalPuts(j job, d *dataSet) workload {
	type versionedKey struct {
		key     string
		version int64
	}
	space := newKeySpace(j, conditionalPrefix)
	idle := make(chan versionedKey, j.Records)
	return workload{
		resume: func(ctx context.Context, w worker) error {
			entries, err := w.list(ctx, space.prefix)
			for _, key := range space.next(len(space.keys)) {
				idle <- versionedKey{key, entries[key].version}
			}
			return err
		},
		run: func(ctx context.Context, w worker) error {
			next := <-idle
			version, err := w.putIf(ctx, next.key, d.value(w.random, j.ValueBytes), next.version)
			if err == nil {
				next.version = version
			}
			idle <- next
			return err
		},
	}
}

// transfers moves one unit between two random accounts, as in test/bench/peers/transfers.ts.
func transfers(j job) workload {
	space := newKeySpace(j, fmt.Sprintf("account-%d-", j.Records))
	return workload{
		prepare: func(ctx context.Context, w worker) error { return space.fill(ctx, w, func() string { return "0" }) },
		run: func(ctx context.Context, w worker) error {
			return w.update(ctx, twoOf(space.keys, w.random), moveOne)
		},
		check: func(ctx context.Context, w worker) error {
			entries, err := w.list(ctx, space.prefix)
			if err != nil {
				return err
			}
			total := 0
			for _, key := range space.keys {
				balance, err := strconv.Atoi(entries[key].value)
				if err != nil {
					return err
				}
				total += balance
			}
			if total != 0 {
				return fmt.Errorf("the accounts add up to %d", total)
			}
			return nil
		},
	}
}

func twoOf(keys []string, random *rand.Rand) [2]string {
	first := random.Intn(len(keys))
	return [2]string{keys[first], keys[(first+1+random.Intn(len(keys)-1))%len(keys)]}
}

func moveOne(balances [2]string) ([2]string, error) {
	for index, amount := range [2]int{-1, 1} {
		balance, err := strconv.Atoi(balances[index])
		if err != nil {
			return balances, err
		}
		balances[index] = strconv.Itoa(balance + amount)
	}
	return balances, nil
}
