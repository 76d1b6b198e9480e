package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// The partition whose leader is killed.
	watchedPartition = 0
	// The load runs for this long before each kill.
	settleTime = 3 * time.Second
	// A failover has ended once acks have come for this long without a gap of longGap.
	steadyTime = 3 * time.Second
	longGap    = 250 * time.Millisecond
	// An upper bound on the length of a run.
	failoverLoadTime = 24 * time.Hour
)

// failover produces at a fixed rate, and has the harness kill one partition's leader repeatedly. It
// reports the longest time without an ack in each round.
func failover(o Options) (Result, error) {
	if o.rate == 0 {
		return nil, errors.New("failover needs -rate")
	}
	topic, err := createTopic(o)
	if err != nil {
		return nil, err
	}
	producers, err := connectProducers(o, newTally(o.partitions))
	if err != nil {
		return nil, err
	}
	var acked, failed atomic.Int64
	acks := make(chan time.Time, 1<<16)
	onOutcome := func(record *kgo.Record, err error) {
		if err != nil {
			failed.Add(1)
			return
		}
		acked.Add(1)
		if record.Partition == watchedPartition {
			// The channel fills up only between rounds, when these times are not needed.
			select {
			case acks <- time.Now():
			default:
			}
		}
	}
	for _, producer := range producers {
		go pace(o, failoverLoadTime, func(time.Time) {
			record, _ := producer.next()
			producer.Produce(context.Background(), record, onOutcome)
		})
	}
	time.Sleep(o.warm)
	var pauses []float64
	for range o.rounds {
		pause, err := killLeader(topic, acks)
		if err != nil {
			return nil, err
		}
		pauses = append(pauses, pause.Seconds()*1000)
	}
	return Result{"pauses_ms": pauses, "records": acked.Load(), "failed": failed.Load()}, nil
}

// killLeader runs one round, and returns its longest gap between acks.
func killLeader(topic *Topic, acks chan time.Time) (time.Duration, error) {
	if _, err := topic.awaitInSync(); err != nil {
		return 0, err
	}
	time.Sleep(settleTime)
	partitions, err := topic.awaitInSync()
	if err != nil {
		return 0, err
	}
	for len(acks) > 0 {
		<-acks
	}
	killed := time.Now()
	emit(Result{"event": "kill", "server": strconv.Itoa(int(partitions[watchedPartition].Leader))})
	pause, err := longestGap(killed, acks)
	emit(Result{"event": "over"})
	return pause, err
}

// longestGap follows the acks from a time on, until they are steady.
func longestGap(since time.Time, acks <-chan time.Time) (longest time.Duration, err error) {
	timeout := time.After(waitTimeout)
	for previous, steadySince := since, since; previous.Sub(steadySince) < steadyTime; {
		select {
		case ack := <-acks:
			gap := ack.Sub(previous)
			if gap > longGap {
				steadySince = ack
			}
			longest, previous = max(longest, gap), ack
		case <-timeout:
			return 0, fmt.Errorf("acks were not steady within %s of the kill", waitTimeout)
		}
	}
	return longest, nil
}
