// The records and the workloads of YCSB. They mirror test/bench/large/records.ts and test/bench/large/workloads.ts.

package main

import (
	"context"
	"fmt"
	"log"
	"math"
	"math/rand"
	"sort"
	"strconv"
	"sync/atomic"
)

const (
	valueBytes      = 1000
	largeValueBytes = 1_000_000
	noiseBytes      = 16 << 20
	batchRecords    = 1000
	scanRecordsMax  = 100
	zipfianExponent = 0.99
)

type dataSet struct {
	records  int64
	inserted atomic.Int64
	// Values are slices of noise, so that they are incompressible and cost nothing to generate.
	noise string
}

func newDataSet(records, inserted int64) *dataSet {
	noise := make([]byte, noiseBytes)
	rand.Read(noise)
	data := &dataSet{records: records, noise: string(noise)}
	data.inserted.Store(inserted)
	return data
}

// keyOf scatters consecutive indexes over the key space. No two indexes have the same key.
func keyOf(index int64) string {
	hash := uint32(index+1) * 0x9e3779b1
	hash = (hash ^ hash>>16) * 0x85ebca6b
	return fmt.Sprintf("user%010d", hash^hash>>13)
}

func (d *dataSet) value(random *rand.Rand, bytes int) string {
	offset := random.Intn(noiseBytes - bytes)
	return d.noise[offset : offset+bytes]
}

func (d *dataSet) values(random *rand.Rand, bytes int) func() string {
	return func() string { return d.value(random, bytes) }
}

func (d *dataSet) update(ctx context.Context, w worker, index int64) error {
	return w.put(ctx, keyOf(index), d.value(w.random, valueBytes))
}

func (d *dataSet) insert(ctx context.Context, w worker) error {
	return d.update(ctx, w, d.records+d.inserted.Add(1)-1)
}

// Only a loaded record must exist: an insert may still be in flight.
func (d *dataSet) read(ctx context.Context, w worker, index int64) error {
	err := w.get(ctx, keyOf(index))
	if err == errMissing && index >= d.records {
		return nil
	}
	return err
}

func (d *dataSet) batchFrom(first int64) operation {
	return func(ctx context.Context, w worker) error {
		keys := make([]string, 0, batchRecords)
		for index := first; index < first+batchRecords && index < d.records; index++ {
			keys = append(keys, keyOf(index))
		}
		return w.putAll(ctx, keys, repeat(len(keys), d.values(w.random, valueBytes)))
	}
}

// zipfian returns a generator of ranks below count, of which 0 is the most frequent. rand.Zipf cannot do exponents below 1.
func zipfian(count int64) func(random *rand.Rand) int64 {
	cumulative := make([]float64, count)
	total := 0.0
	for rank := range cumulative {
		total += math.Pow(float64(rank+1), -zipfianExponent)
		cumulative[rank] = total
	}
	return func(random *rand.Rand) int64 {
		return int64(sort.SearchFloat64s(cumulative, random.Float64()*total))
	}
}

// mix runs first with the given probability, and otherwise second.
func mix(probability float64, first, second operation) operation {
	return func(ctx context.Context, w worker) error {
		if w.random.Float64() < probability {
			return first(ctx, w)
		}
		return second(ctx, w)
	}
}

func newWorkload(j job, d *dataSet) workload {
	switch j.Workload {
	case "small-put":
		return smallPuts(j, d)
	case "small-put-if":
		return conditionalPuts(j, d)
	case "small-insert":
		return smallInserts(j, d)
	case "small-batch":
		return smallBatches(j, d)
	case "small-get":
		return smallGets(j, d)
	case "transfer":
		return transfers(j)
	}
	return workload{run: operationOnRecords(j.Workload, d)}
}

func operationOnRecords(name string, d *dataSet) operation {
	rank := zipfian(d.records)
	read := func(ctx context.Context, w worker) error { return d.read(ctx, w, rank(w.random)) }
	update := func(ctx context.Context, w worker) error { return d.update(ctx, w, rank(w.random)) }

	switch name {
	case "A":
		return mix(0.5, read, update)
	case "B":
		return mix(0.95, read, update)
	case "C":
		return read
	case "D":
		return mix(0.95, func(ctx context.Context, w worker) error {
			return d.read(ctx, w, d.records+d.inserted.Load()-1-rank(w.random))
		}, d.insert)
	case "E":
		return mix(0.95, func(ctx context.Context, w worker) error {
			return w.scan(ctx, keyOf(rank(w.random)), 1+w.random.Int63n(scanRecordsMax))
		}, d.insert)
	case "F":
		return mix(0.5, read, func(ctx context.Context, w worker) error {
			index := rank(w.random)
			if err := d.read(ctx, w, index); err != nil {
				return err
			}
			return d.update(ctx, w, index)
		})
	case "put":
		return func(ctx context.Context, w worker) error { return d.update(ctx, w, w.random.Int63n(d.records)) }
	case "put-1mb":
		var turn atomic.Int64
		return func(ctx context.Context, w worker) error {
			return w.put(ctx, "large"+strconv.FormatInt(turn.Add(1), 10), d.value(w.random, largeValueBytes))
		}
	}
	log.Fatalf("unknown workload %q", name)
	return nil
}
