// Command driver measures another system through its Go client. The build tag, etcd or postgres, selects the system.
//
// It reads a job as JSON. It prints the lines "measuring" and "measured" around the windows, and then the result as one line of JSON.
// The loop mirrors test/bench/store/closed-loop.ts, so that all systems are measured in the same way.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"os"
	"sort"
	"sync"
	"syscall"
	"time"
)

// The timeout of what is not measured: connecting, and preparing and checking a workload.
const setUpTimeout = 10 * time.Minute

// A worker pauses after a failure, so that a server that refuses requests does not cause a busy loop.
const pauseAfterFailure = 10 * time.Millisecond

type job struct {
	Endpoint string
	// Step is "load", or what to do with the workload: "prepare", "run" or "check".
	Step string
	// Workload is a name that newWorkload knows.
	Workload string
	// Records is the number of records that were loaded, or that are to be loaded.
	Records int64
	// Inserted is the number of records that earlier workloads added to them.
	Inserted    int64
	Concurrency int
	Clients     int
	KeyBytes    int
	ValueBytes  int
	BatchKeys   int
	WarmUpMs    float64
	WindowMs    float64
	Windows     int
	TimeoutMs   float64
	// Drain extends the only window until the operations in flight at its end are done.
	Drain bool
}

type result struct {
	// WindowsMs has the latencies of the operations that succeeded in each window, in ascending order.
	WindowsMs [][]float64 `json:"windowsMs"`
	ElapsedMs float64     `json:"elapsedMs"`
	// CpuMs is the CPU time that this process used during ElapsedMs.
	CpuMs    float64        `json:"cpuMs"`
	Errors   map[string]int `json:"errors"`
	Inserted int64          `json:"inserted"`
}

// Each worker has its own generator, because the global one takes a lock.
type worker struct {
	store
	random *rand.Rand
}

type operation func(ctx context.Context, w worker) error

// Only run is required.
type workload struct {
	// prepare writes the keys that run reads.
	prepare operation
	// resume reads what the process of an earlier run knew.
	resume operation
	run    operation
	// check fails if the runs did not have their effect.
	check operation
}

func main() {
	log.SetFlags(0)
	j := job{Concurrency: 1, Clients: 1}
	if err := json.NewDecoder(os.Stdin).Decode(&j); err != nil {
		log.Fatalf("invalid job: %v", err)
	}
	stores := connectAll(j)
	workers := make([]worker, j.Concurrency)
	for index := range workers {
		workers[index] = worker{stores[index%len(stores)], rand.New(rand.NewSource(time.Now().UnixNano() + int64(index)))}
	}

	data := newDataSet(j.Records, j.Inserted)
	r := runStep(j, workers, data)
	r.Inserted = data.inserted.Load()
	for _, latencies := range r.WindowsMs {
		sort.Float64s(latencies)
	}
	if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
		log.Fatal(err)
	}
	// Disconnecting costs the servers CPU time. The parent ends the input when it has read theirs.
	if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
		log.Fatal(err)
	}
	for _, s := range stores {
		s.close()
	}
}

func connectAll(j job) []store {
	ctx, cancel := context.WithTimeout(context.Background(), setUpTimeout)
	defer cancel()
	stores := make([]store, connectionCount(j))
	for index := range stores {
		var err error
		if stores[index], err = connect(ctx, j.Endpoint); err != nil {
			log.Fatalf("cannot connect: %v", err)
		}
	}
	return stores
}

func runStep(j job, workers []worker, data *dataSet) result {
	switch j.Step {
	case "load":
		return load(j, workers, data)
	case "run":
		chosen := newWorkload(j, data)
		mustSucceed(chosen.resume, workers[0])
		return closedLoop(j, workers, chosen.run)
	case "prepare":
		mustSucceed(newWorkload(j, data).prepare, workers[0])
	case "check":
		mustSucceed(newWorkload(j, data).check, workers[0])
	default:
		log.Fatalf("unknown step %q", j.Step)
	}
	return newResult(0)
}

func mustSucceed(optional operation, w worker) {
	if optional == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), setUpTimeout)
	defer cancel()
	if err := optional(ctx, w); err != nil {
		log.Fatal(err)
	}
}

// closedLoop has each worker start its next operation when the previous one is done.
func closedLoop(j job, workers []worker, run operation) result {
	r := newResult(j.Windows)
	var lock sync.Mutex
	window := duration(j.WindowMs)
	begin := time.Now().Add(duration(j.WarmUpMs))
	end := begin.Add(window * time.Duration(j.Windows))
	wait := start(workers, func(w worker) {
		for before := time.Now(); before.Before(end); before = time.Now() {
			err := attempt(j, run, w)
			after := time.Now()
			lock.Lock()
			if err != nil {
				r.Errors[errorName(err)]++
			} else if !after.Before(begin) && (j.Drain || after.Before(end)) {
				index := 0
				if !j.Drain {
					index = int(after.Sub(begin) / window)
				}
				r.WindowsMs[index] = append(r.WindowsMs[index], milliseconds(after.Sub(before)))
			}
			lock.Unlock()
			if err != nil {
				time.Sleep(pauseAfterFailure)
			}
		}
	})
	time.Sleep(time.Until(begin))
	fmt.Println("measuring")
	cpuBefore := cpuTime()
	if j.Drain {
		wait()
	}
	time.Sleep(time.Until(end))
	fmt.Println("measured")
	cpuMs, elapsedMs := milliseconds(cpuTime()-cpuBefore), milliseconds(time.Since(begin))
	wait()
	r.CpuMs, r.ElapsedMs = cpuMs, elapsedMs
	return r
}

// load writes all records, one transaction per batch. A failure is fatal, because the workloads need every record.
func load(j job, workers []worker, data *dataSet) result {
	r := newResult(1)
	var lock sync.Mutex
	batches := make(chan int64, j.Records/batchRecords+1)
	for first := int64(0); first < j.Records; first += batchRecords {
		batches <- first
	}
	close(batches)
	begin, cpuBefore := time.Now(), cpuTime()
	start(workers, func(w worker) {
		for first := range batches {
			before := time.Now()
			if err := attempt(j, data.batchFrom(first), w); err != nil {
				log.Fatalf("the batch from record %d failed: %v", first, err)
			}
			lock.Lock()
			r.WindowsMs[0] = append(r.WindowsMs[0], milliseconds(time.Since(before)))
			lock.Unlock()
		}
	})()
	r.CpuMs = milliseconds(cpuTime() - cpuBefore)
	r.ElapsedMs = milliseconds(time.Since(begin))
	return r
}

// start returns a function that waits for the workers.
func start(workers []worker, work func(w worker)) (wait func()) {
	var running sync.WaitGroup
	running.Add(len(workers))
	for _, w := range workers {
		go func(w worker) {
			defer running.Done()
			work(w)
		}(w)
	}
	return running.Wait
}

func attempt(j job, run operation, w worker) error {
	ctx, cancel := context.WithTimeout(context.Background(), duration(j.TimeoutMs))
	defer cancel()
	return run(ctx, w)
}

func newResult(windows int) result {
	r := result{Errors: map[string]int{}}
	for index := 0; index < windows; index++ {
		r.WindowsMs = append(r.WindowsMs, []float64{})
	}
	return r
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		log.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func duration(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }

func milliseconds(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
