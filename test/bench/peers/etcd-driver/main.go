// Command etcd-driver measures etcd through clientv3, its own Go client.
//
// Its only argument is a job as JSON. It prints the line "measuring" when the warm-up is over, and then the result as one line of JSON.
// The loop mirrors test/bench/store/closed-loop.ts, so that both systems are measured in the same way.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"os"
	"sort"
	"sync"
	"syscall"
	"time"

	"go.etcd.io/etcd/clientv3"
	"google.golang.org/grpc/status"
)

// A worker pauses after a failure, so that a server that refuses requests does not cause a busy loop.
const pauseAfterFailure = 10 * time.Millisecond

type job struct {
	Endpoint string
	// Workload is "load", or a name that newOperation knows.
	Workload string
	// Records is the number of records that were loaded, or that are to be loaded.
	Records int64
	// Inserted is the number of records that earlier workloads added to them.
	Inserted    int64
	Concurrency int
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

type operation func(ctx context.Context, random *rand.Rand) error

func main() {
	log.SetFlags(0)
	if len(os.Args) != 2 {
		log.Fatal("usage: etcd-driver JOB")
	}
	var j job
	if err := json.Unmarshal([]byte(os.Args[1]), &j); err != nil {
		log.Fatalf("invalid job: %v", err)
	}
	client, err := clientv3.New(clientv3.Config{Endpoints: []string{j.Endpoint}})
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	// The client connects lazily. This read keeps the handshake out of the measurement.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if _, err := client.Get(ctx, "connect"); err != nil {
		log.Fatalf("etcd does not answer at %s: %v", j.Endpoint, err)
	}

	data := newDataSet(client, j.Records, j.Inserted)
	var r result
	if j.Workload == "load" {
		r = load(j, data)
	} else {
		r = closedLoop(j, newOperation(j.Workload, data))
	}
	r.Inserted = data.inserted.Load()
	for _, latencies := range r.WindowsMs {
		sort.Float64s(latencies)
	}
	if err := json.NewEncoder(os.Stdout).Encode(r); err != nil {
		log.Fatal(err)
	}
}

// closedLoop has each worker start its next operation when the previous one is done.
func closedLoop(j job, run operation) result {
	r := newResult(j.Windows)
	var lock sync.Mutex
	window := duration(j.WindowMs)
	begin := time.Now().Add(duration(j.WarmUpMs))
	end := begin.Add(window * time.Duration(j.Windows))
	wait := startWorkers(j.Concurrency, func(random *rand.Rand) {
		for before := time.Now(); before.Before(end); before = time.Now() {
			err := attempt(j, run, random)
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
	wait()
	r.CpuMs = milliseconds(cpuTime() - cpuBefore)
	r.ElapsedMs = milliseconds(time.Since(begin))
	return r
}

// load writes all records, one transaction per batch. A failure is fatal, because the workloads need every record.
func load(j job, data *dataSet) result {
	r := newResult(1)
	var lock sync.Mutex
	batches := make(chan int64, j.Records/batchRecords+1)
	for first := int64(0); first < j.Records; first += batchRecords {
		batches <- first
	}
	close(batches)
	begin, cpuBefore := time.Now(), cpuTime()
	startWorkers(j.Concurrency, func(random *rand.Rand) {
		for first := range batches {
			before := time.Now()
			if err := attempt(j, data.batchFrom(first), random); err != nil {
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

// startWorkers returns a function that waits for them. Each has its own generator, because the global one takes a lock.
func startWorkers(count int, work func(random *rand.Rand)) (wait func()) {
	var workers sync.WaitGroup
	workers.Add(count)
	for index := 0; index < count; index++ {
		random := rand.New(rand.NewSource(time.Now().UnixNano() + int64(index)))
		go func() {
			defer workers.Done()
			work(random)
		}()
	}
	return workers.Wait
}

func attempt(j job, run operation, random *rand.Rand) error {
	ctx, cancel := context.WithTimeout(context.Background(), duration(j.TimeoutMs))
	defer cancel()
	return run(ctx, random)
}

func newResult(windows int) result {
	r := result{Errors: map[string]int{}}
	for index := 0; index < windows; index++ {
		r.WindowsMs = append(r.WindowsMs, []float64{})
	}
	return r
}

func errorName(err error) string {
	if s, ok := status.FromError(err); ok {
		return s.Code().String()
	}
	return err.Error()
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
