package main

import (
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// The bytes that a producer may have without an ack, as with Tidelog's own client.
	bufferBytes = 32 << 20
	// Records are due in ticks of this length. A timer for each record would measure the timer.
	tick = time.Millisecond
	// A producer gives up once it is behind schedule by this multiple of the load's duration.
	lateFactorMax = 2
)

// Producer sends keyed records, each to the next partition. A partitioner would
// spread many keys in the same way. One goroutine at a time may use a Producer.
type Producer struct {
	*kgo.Client
	options Options
	sent    int
}

// newProducer keeps franz-go's defaults of acks=all, idempotence and batches of up to 1 MB.
func newProducer(o Options, extra ...kgo.Opt) (*Producer, error) {
	client, err := connect(o, append([]kgo.Opt{
		kgo.DefaultProduceTopic(o.topic),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerLinger(o.linger),
		kgo.MaxBufferedRecords(max(1, bufferBytes/o.size)),
		kgo.ProducerBatchCompression(o.codec),
		// With the default of 5 s, the client and not the cluster would decide how long a failover
		// takes. This is the retry backoff of the Java client.
		kgo.MetadataMinAge(100 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		// A Kafka broker can learn of a new topic later than the default of 4 retries allows.
		kgo.UnknownTopicRetries(300),
	}, extra...)...)
	return &Producer{Client: client, options: o}, err
}

// connectProducers returns producers that have their connections and producer ids.
func connectProducers(o Options, tally *Tally) ([]*Producer, error) {
	producers := make([]*Producer, o.clients)
	return producers, inParallel(o.clients, func(client int) (err error) {
		if producers[client], err = newProducer(o); err != nil {
			return err
		}
		return producers[client].writeToAllPartitions(tally)
	})
}

// next returns the next record, and the CRC of its value.
func (p *Producer) next() (*kgo.Record, uint32) {
	p.sent++
	value := p.options.values[p.sent%len(p.options.values)]
	return &kgo.Record{
		Partition: int32(p.sent % p.options.partitions),
		Key:       binary.BigEndian.AppendUint64(nil, uint64(p.sent)),
		Value:     value.bytes,
	}, value.crc
}

// send sends the next record, and blocks only while the buffer is full.
func (p *Producer) send(due time.Time, tally *Tally) {
	record, crc := p.next()
	p.Produce(context.Background(), record, func(record *kgo.Record, err error) {
		if err == nil {
			tally.count(record.Partition, 1, uint64(crc))
		}
		tally.complete(due, err)
	})
}

// writeToAllPartitions sends one record to each partition, and waits for the acks.
func (p *Producer) writeToAllPartitions(tally *Tally) error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	records := make([]*kgo.Record, p.options.partitions)
	for index := range records {
		record, crc := p.next()
		records[index] = record
		tally.count(record.Partition, 1, uint64(crc))
	}
	return p.ProduceSync(ctx, records...).FirstErr()
}

// flush waits for the outcome of every record that was sent.
func (p *Producer) flush() error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	return p.Flush(ctx)
}

// pace calls send for each of one client's records. With a rate, it passes the scheduled time even
// if it is late, so that a stall counts for every record that it delays.
func pace(o Options, duration time.Duration, send func(due time.Time)) {
	began := time.Now()
	if o.rate == 0 {
		for now := began; now.Sub(began) < duration; now = time.Now() {
			send(now)
		}
		return
	}
	interval := time.Second * time.Duration(o.clients) / time.Duration(o.rate)
	// Independent clients do not send in lockstep.
	for offset := rand.N(interval); offset < duration; offset += interval {
		due := began.Add(offset.Truncate(tick))
		if time.Since(due) > lateFactorMax*duration {
			return
		}
		time.Sleep(time.Until(due))
		send(due)
	}
}

// inParallel calls work once for each client, and waits for all calls.
func inParallel(clients int, work func(client int) error) error {
	errs := make([]error, clients)
	var running sync.WaitGroup
	for client := range clients {
		running.Go(func() { errs[client] = work(client) })
	}
	running.Wait()
	return errors.Join(errs...)
}
