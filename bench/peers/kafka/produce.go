package main

import "time"

// produce measures the throughput and the ack latency on a new topic.
func produce(o Options) (Result, error) {
	topic, err := createTopic(o)
	if err != nil {
		return nil, err
	}
	tally := newTally(o.partitions)
	tally.stallMin = o.stallMin
	producers, err := connectProducers(o, tally)
	if err != nil {
		return nil, err
	}
	load := func(duration time.Duration) error {
		return inParallel(o.clients, func(client int) error {
			pace(o, duration, func(due time.Time) { producers[client].send(due, tally) })
			return producers[client].flush()
		})
	}
	if err := load(o.warm); err != nil {
		return nil, err
	}
	epochsBefore, err := topic.sumLeaderEpochs()
	if err != nil {
		return nil, err
	}
	tally.start()
	if err := load(o.duration); err != nil {
		return nil, err
	}
	result, err := tally.summarize(o.size, 1)
	if err != nil {
		return nil, err
	}
	epochs, err := topic.sumLeaderEpochs()
	result["elections"], result["written"] = epochs-epochsBefore, tally.sums()
	return result, err
}
