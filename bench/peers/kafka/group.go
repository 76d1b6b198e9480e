package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// endToEnd measures the time from a record's scheduled send until each consumer group receives it.
// With a backlog, another consumer reads that from its start during the measurement.
func endToEnd(o Options) (Result, error) {
	backlog, err := writeBacklog(o)
	if err != nil {
		return nil, err
	}
	tally := newTally(o.partitions)
	producers, err := connectProducers(o, tally)
	if err != nil {
		return nil, err
	}
	// Times count from here, because only a difference of times uses the monotonic clock.
	origin := time.Now()
	stopped := make(chan error, o.groups)
	members := make([]*kgo.Client, o.groups)
	err = inParallel(o.groups, func(number int) (err error) {
		group := fmt.Sprintf("%s-%d", o.topic, number)
		if err := backlog.skip(group); err != nil {
			return err
		}
		members[number], err = join(o, group)
		return err
	})
	if err != nil {
		return nil, err
	}
	for _, member := range members {
		defer member.Close()
		go func() { stopped <- receive(o, member, origin, tally) }()
	}

	load := func(duration time.Duration) error {
		var due atomic.Int64
		due.Store(int64(tally.completed()))
		err := inParallel(o.clients, func(client int) error {
			pace(o, duration, func(at time.Time) {
				producers[client].sendStamped(at.Sub(origin), tally)
				due.Add(int64(o.groups))
			})
			return producers[client].flush()
		})
		return errors.Join(err, awaitReceipt(tally, int(due.Load()), stopped))
	}
	if err := load(o.warm); err != nil {
		return nil, err
	}
	tally.start()
	var catchUp time.Duration
	caughtUp := make(chan error, 1)
	go func() {
		began := time.Now()
		err := backlog.read()
		catchUp = time.Since(began)
		caughtUp <- err
	}()
	if err := errors.Join(load(o.duration), <-caughtUp); err != nil {
		return nil, err
	}
	result, err := tally.summarize(o.size, o.groups)
	if err == nil && o.backlog > 0 {
		result["catch_up_per_s"] = float64(o.backlog) / catchUp.Seconds()
	}
	return result, err
}

// join returns the only member of a new group, once it has read the producers' first records.
func join(o Options, group string) (*kgo.Client, error) {
	settings := []kgo.Opt{kgo.ConsumerGroup(group), kgo.ConsumeTopics(o.topic)}
	if o.commitEach {
		settings = append(settings, kgo.DisableAutoCommit())
	}
	member, err := connect(o, settings...)
	for unread := o.clients * o.partitions; unread > 0 && err == nil; {
		var fetches kgo.Fetches
		fetches, err = poll(member)
		unread -= fetches.NumRecords()
	}
	return member, err
}

// sendStamped sends the next record, with its scheduled send time as the key. Only a failure is
// recorded.
func (p *Producer) sendStamped(due time.Duration, tally *Tally) {
	record, _ := p.next()
	binary.BigEndian.PutUint64(record.Key, uint64(due))
	p.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
		if err != nil {
			tally.complete(time.Time{}, err)
		}
	})
}

// receive records the latency of each record, until a fetch or a commit fails.
func receive(o Options, member *kgo.Client, origin time.Time, tally *Tally) error {
	for {
		fetches, err := poll(member)
		if err != nil {
			return err
		}
		for record := range fetches.RecordsAll() {
			tally.complete(origin.Add(time.Duration(binary.BigEndian.Uint64(record.Key))), nil)
			if !o.commitEach {
				continue
			}
			if err := member.CommitRecords(context.Background(), record); err != nil {
				return err
			}
		}
	}
}

// awaitReceipt waits until the members have received the given number of records. A member stops
// if a record is missing, because its poll times out.
func awaitReceipt(tally *Tally, records int, stopped <-chan error) error {
	for tally.completed() < records {
		select {
		case err := <-stopped:
			return err
		case <-time.After(pollInterval):
		}
	}
	return nil
}
