package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// The bytes that displace a backlog from the caches of three Tidelog brokers.
const displacingBytes = 1 << 30

// Backlog is the records that a topic has before its load starts.
type Backlog struct {
	options Options
	topic   *Topic
	ends    kadm.ListedOffsets
	// Where the records end that displace a cold backlog, or else the backlog itself.
	filledTo kadm.ListedOffsets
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
	if err := producer.write(o.backlog); err != nil {
		return nil, err
	}
	ends, err := topic.listEnds()
	if err != nil || o.coldDir == "" {
		return &Backlog{o, topic, ends, ends}, err
	}
	if err := errors.Join(producer.write(displacingBytes/o.size), uncache(o.coldDir)); err != nil {
		return nil, err
	}
	filledTo, err := topic.listEnds()
	return &Backlog{o, topic, ends, filledTo}, err
}

// write sends the given number of records, and waits for their acks.
func (p *Producer) write(records int) error {
	tally := newTally(p.options.partitions)
	for range records {
		p.send(time.Now(), tally)
	}
	if err := p.flush(); err != nil {
		return err
	}
	if acked := tally.completed(); acked < records {
		return fmt.Errorf("only %d of the backlog's %d records were acked", acked, records)
	}
	return nil
}

// read reads the whole backlog with a new consumer.
func (b *Backlog) read() error {
	alone := b.options
	alone.clients = 1
	return readShare(alone, 0, b.ends[alone.topic], func(kgo.FetchTopicPartition) {})
}

// skip makes a new group start with the first records of the load.
func (b *Backlog) skip(group string) error {
	return retry("commit the offsets of "+group, func(ctx context.Context) error {
		return b.topic.admin.CommitAllOffsets(ctx, group, b.filledTo.Offsets())
	})
}

// replay measures consumers that each read a backlog again and again, or a cold one once.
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
		for ; records == 0 || time.Since(began) < duration; records += o.readers * o.backlog {
			if err := inParallel(o.readers, func(int) error { return backlog.read() }); err != nil {
				return nil, err
			}
		}
		return throughput(records, o.size, time.Since(began)), nil
	}
	if o.coldDir != "" {
		emit(Result{"event": "start"})
		return readFor(0)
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
