package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// Backlog is the records that a topic has before its load starts.
type Backlog struct {
	options Options
	topic   *Topic
	ends    kadm.ListedOffsets
}

// writeBacklog creates the topic, and writes as many records as the options ask for, which may be
// none.
func writeBacklog(o Options) (*Backlog, error) {
	topic, err := createTopic(o)
	if err != nil {
		return nil, err
	}
	// A backlog has the large batches of a producer that was not limited to a rate.
	producer, err := newProducer(o, kgo.ProducerLinger(saturatedLinger))
	if err != nil {
		return nil, err
	}
	defer producer.Close()
	tally := newTally(o.partitions)
	for range o.backlog {
		producer.send(time.Now(), tally)
	}
	if err := producer.flush(); err != nil {
		return nil, err
	}
	if acked := tally.completed(); acked < o.backlog {
		return nil, fmt.Errorf("only %d of the backlog's %d records were acked", acked, o.backlog)
	}
	if o.coldDir != "" {
		if err := uncache(o.coldDir); err != nil {
			return nil, err
		}
	}
	ends, err := topic.listEnds()
	return &Backlog{o, topic, ends}, err
}

// read reads the whole backlog with a new consumer.
func (b *Backlog) read() error {
	alone := b.options
	alone.clients = 1
	return readShare(alone, 0, b.ends[alone.topic], func(kgo.FetchTopicPartition) {})
}

// skip makes a new group start after the backlog.
func (b *Backlog) skip(group string) error {
	return retry("commit the offsets of "+group, func(ctx context.Context) error {
		return b.topic.admin.CommitAllOffsets(ctx, group, b.ends.Offsets())
	})
}

// replay measures a consumer that reads a backlog again and again, out of the page cache.
func replay(o Options) (Result, error) {
	if o.backlog == 0 {
		return nil, errors.New("replay needs -backlog")
	}
	backlog, err := writeBacklog(o)
	if err != nil {
		return nil, err
	}
	readFor := func(duration time.Duration) (Result, error) {
		began, records := time.Now(), 0
		for ; time.Since(began) < duration; records += o.backlog {
			if err := backlog.read(); err != nil {
				return nil, err
			}
		}
		return throughput(records, o.size, time.Since(began)), nil
	}
	stopTrickle, err := startTrickle(o)
	if err != nil {
		return nil, err
	}
	if _, err := readFor(o.warm); err != nil {
		return nil, err
	}
	emit(Result{"event": "start"})
	result, err := readFor(o.duration)
	return result, errors.Join(err, stopTrickle())
}
