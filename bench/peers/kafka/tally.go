package main

import (
	"fmt"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Tally collects the records that the clients have seen. It is safe for concurrent use.
type Tally struct {
	mutex sync.Mutex
	// The number of records in each partition, and the sum of their values' CRCs. The harness
	// compares the producers' sums with the consumers'.
	counts, crcs []uint64
	latencies    []time.Duration
	failed       int
	failure      string
	began, ended time.Time
	cpuBefore    time.Duration
	// If stallMin is set, the periods in which an operation that took longer was waiting.
	stallMin time.Duration
	stalls   []Stall
}

// Stall is the start and the end of a period, in Unix seconds.
type Stall [2]float64

func newTally(partitions int) *Tally {
	return &Tally{
		counts:    make([]uint64, partitions),
		crcs:      make([]uint64, partitions),
		began:     time.Now(),
		cpuBefore: ownCPUTime(),
	}
}

// start tells the harness that the measurement begins. It forgets the latencies and failures of the
// warm-up, but keeps its sums, because its records stay in the topic.
func (t *Tally) start() {
	emit(Result{"event": "start"})
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.latencies, t.stalls, t.failed = t.latencies[:0], []Stall{}, 0
	t.began, t.cpuBefore = time.Now(), ownCPUTime()
}

// count adds records to a partition's sums.
func (t *Tally) count(partition int32, records, crcs uint64) {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	t.counts[partition] += records
	t.crcs[partition] += crcs
}

// complete records the outcome of an operation that was due to start at the given time.
func (t *Tally) complete(due time.Time, err error) {
	now := time.Now()
	t.mutex.Lock()
	defer t.mutex.Unlock()
	if err != nil {
		t.failed, t.failure = t.failed+1, err.Error()
		return
	}
	t.latencies, t.ended = append(t.latencies, now.Sub(due)), now
	if t.stallMin > 0 && now.Sub(due) > t.stallMin {
		t.addStall(Stall{float64(due.UnixMicro()) / 1e6, float64(now.UnixMicro()) / 1e6})
	}
}

// addStall adds a period that has just ended, and merges it with those that it overlaps.
func (t *Tally) addStall(stall Stall) {
	for last := len(t.stalls) - 1; last >= 0 && t.stalls[last][1] >= stall[0]; last-- {
		stall[0], t.stalls = min(stall[0], t.stalls[last][0]), t.stalls[:last]
	}
	t.stalls = append(t.stalls, stall)
}

func (t *Tally) completed() int {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	return len(t.latencies)
}

// summarize reports the operations since the start. Rates count until the last one completed. Each
// record takes as many operations as it has readers, or one if only its ack counts.
func (t *Tally) summarize(valueBytes, operationsPerRecord int) (Result, error) {
	cpu := ownCPUTime() - t.cpuBefore
	t.mutex.Lock()
	defer t.mutex.Unlock()
	operations := len(t.latencies)
	records := operations / operationsPerRecord
	if records == 0 {
		return nil, fmt.Errorf("nothing was acked, and %d attempts failed: %s", t.failed, t.failure)
	}
	result := throughput(records, valueBytes, t.ended.Sub(t.began))
	result["failed"], result["reason"] = t.failed, t.failure
	result["client_cpu_us"] = float64(cpu.Microseconds()) / float64(records)
	if t.stallMin > 0 {
		result["stalls"] = t.stalls
	}
	slices.Sort(t.latencies)
	for key, permille := range map[string]int{"p50": 500, "p99": 990, "p999": 999, "max": 1000} {
		result[key+"_ms"] = t.latencies[min(operations*permille/1000, operations-1)].Seconds() * 1000
	}
	return result, nil
}

// sums lists each partition's sums. The CRC sum is text, because it may exceed 2^53.
func (t *Tally) sums() []Result {
	t.mutex.Lock()
	defer t.mutex.Unlock()
	var sums []Result
	for partition, count := range t.counts {
		crcs := fmt.Sprintf("%x", t.crcs[partition])
		sums = append(sums, Result{"partition": partition, "records": count, "crc_sum": crcs})
	}
	return sums
}

func throughput(records, valueBytes int, elapsed time.Duration) Result {
	rate := float64(records) / elapsed.Seconds()
	return Result{
		"records":       records,
		"seconds":       elapsed.Seconds(),
		"records_per_s": rate,
		"mb_per_s":      rate * float64(valueBytes) / 1e6,
	}
}

func ownCPUTime() time.Duration {
	var usage syscall.Rusage
	// This cannot fail for the calling process.
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
