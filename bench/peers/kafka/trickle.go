package main

import (
	"context"
	"errors"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// startTrickle writes tiny records to a topic of their own, if the options ask for that. The
// returned function stops it, and deletes the topic.
func startTrickle(o Options) (stop func() error, err error) {
	if o.trickle == 0 {
		return func() error { return nil }, nil
	}
	o.topic, o.partitions, o.linger = o.topic+"-trickle", 1, 0
	if _, err := createTopic(o); err != nil {
		return nil, err
	}
	producer, err := newProducer(o)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() {
		var err error
		for err == nil && ctx.Err() == nil {
			err = producer.ProduceSync(context.Background(), kgo.StringRecord("0123456789")).FirstErr()
			time.Sleep(time.Second / time.Duration(o.trickle))
		}
		ended <- err
	}()
	return func() error {
		cancel()
		writeErr := <-ended
		producer.Close()
		_, err := deleteTopic(o)
		return errors.Join(writeErr, err)
	}, nil
}
