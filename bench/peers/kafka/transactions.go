package main

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// transactions measures producers that commit one transaction after another. In its result, a
// "record" is a whole transaction.
func transactions(o Options) (Result, error) {
	if _, err := createTopic(o); err != nil {
		return nil, err
	}
	tally := newTally(o.partitions)
	producers := make([]*Producer, o.clients)
	err := inParallel(o.clients, func(client int) (err error) {
		id := kgo.TransactionalID(fmt.Sprintf("%s-%d", o.topic, client))
		if producers[client], err = newProducer(o, id); err != nil {
			return err
		}
		// Start the producers on different partitions.
		producers[client].sent = client
		return producers[client].transact()
	})
	if err != nil {
		return nil, err
	}
	load := func(duration time.Duration) error {
		return inParallel(o.clients, func(client int) error {
			for began := time.Now(); time.Since(began) < duration; {
				due := time.Now()
				if err := producers[client].transact(); err != nil {
					return err
				}
				tally.complete(due, nil)
			}
			return nil
		})
	}
	if err := load(o.warm); err != nil {
		return nil, err
	}
	tally.start()
	if err := load(o.duration); err != nil {
		return nil, err
	}
	return tally.summarize(2*o.size, 1)
}

// transact commits one record to each of the next two partitions.
func (p *Producer) transact() error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	if err := p.BeginTransaction(); err != nil {
		return err
	}
	first, _ := p.next()
	second, _ := p.next()
	if err := p.ProduceSync(ctx, first, second).FirstErr(); err != nil {
		return err
	}
	return p.EndTransaction(ctx, kgo.TryCommit)
}
