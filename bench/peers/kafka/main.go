// The load generator for every system that speaks the Kafka protocol.
//
// It uses franz-go, which is compiled ahead of time and needs little CPU time. A Java client would
// compete with the brokers for the cores while its JIT compiler runs.
//
// Each mode prints one JSON object as its last line. Objects with the key "event" come before it,
// and tell the harness to read the brokers' CPU time, or to kill or restart a broker.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The linger of a producer without a rate, unless the flag sets another.
const saturatedLinger = 5 * time.Millisecond

// Options holds the flags of all modes.
type Options struct {
	connection []kgo.Opt
	topic      string
	partitions int
	size       int
	values     []Value
	codec      kgo.CompressionCodec
	clients    int
	warm       time.Duration
	duration   time.Duration
	// Records per second of all clients together, or 0 for as many as the brokers ack.
	rate       int
	linger     time.Duration
	commitEach bool
	groups     int
	// The number of records that are written before the load starts.
	backlog int
	// The number of consumers that each read the whole backlog in a replay.
	readers int
	// If set, the backlog first leaves the caches of the brokers in this folder, and the page cache.
	coldDir string
	// Tiny records per second that replay writes to another topic.
	trickle int
	rounds  int
	// If set, produce lists the periods in which acks took longer.
	stallMin time.Duration
	// The broker config that configure sets, as NAME=VALUE.
	config string
}

// Result is one line of output.
type Result map[string]any

var modes = map[string]func(Options) (Result, error){
	"produce":      produce,
	"consume":      consume,
	"e2e":          endToEnd,
	"replay":       replay,
	"transactions": transactions,
	"failover":     failover,
	"create":       measureCreation,
	"delete":       deleteTopic,
	"configure":    configure,
}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 2 || modes[os.Args[1]] == nil {
		log.Fatal("usage: kafka-load produce|consume|e2e|replay|transactions|failover|create|delete|configure [FLAGS]")
	}
	options, err := parseOptions(os.Args[2:])
	if err != nil {
		log.Fatal(err)
	}
	result, err := modes[os.Args[1]](options)
	if err != nil {
		log.Fatal(err)
	}
	emit(result)
}

func parseOptions(words []string) (Options, error) {
	var o Options
	flags := flag.NewFlagSet("kafka-load", flag.ContinueOnError)
	servers := flags.String("servers", "127.0.0.1:9092", "bootstrap addresses, separated by commas")
	flags.StringVar(&o.topic, "topic", "bench", "name of the topic")
	flags.IntVar(&o.partitions, "partitions", 8, "number of partitions")
	flags.IntVar(&o.size, "size", 1024, "bytes in each value")
	flags.IntVar(&o.clients, "clients", 2, "number of producers or consumers")
	warm := flags.Float64("warm", 0, "seconds of load before the measurement")
	seconds := flags.Float64("seconds", 15, "seconds of measured load")
	flags.IntVar(&o.rate, "rate", 0, "records/s of all clients together; 0 is unlimited")
	linger := flags.Int("linger", -1, "linger in ms; the default is 0 with a rate, and 5 without")
	commits := flags.String("commits", "auto", "when the group commits: auto or each")
	flags.IntVar(&o.groups, "groups", 1, "number of groups that each read all records")
	flags.IntVar(&o.backlog, "backlog", 0, "records to write first, which a consumer then catches up on")
	flags.IntVar(&o.readers, "readers", 1, "number of consumers that each read the backlog in a replay")
	flags.StringVar(&o.coldDir, "cold", "", "folder of the brokers whose segments leave the page cache after the backlog")
	flags.IntVar(&o.trickle, "trickle", 0, "tiny records/s to write to another topic during a replay")
	compression := flags.String("compression", "none", "none for random values, or lz4 or zstd for JSON")
	credentials := flags.String("credentials", "", "folder with ca.pem and password, for TLS and SCRAM")
	flags.IntVar(&o.rounds, "rounds", 5, "number of leaders to kill")
	flags.StringVar(&o.config, "config", "", "broker config to set, as NAME=VALUE")
	stallMs := flags.Int("stall-ms", 0, "list the periods in which acks took longer than this")
	if err := flags.Parse(words); err != nil {
		return o, err
	}
	if min(o.partitions, o.clients, o.groups, o.readers, o.size) < 1 {
		return o, errors.New("-partitions, -clients, -groups, -readers and -size must be at least 1")
	}
	codec, isKnown := codecs[*compression]
	isCompressed := *compression != "none"
	if !isKnown || isCompressed && o.size < jsonBytesMin {
		return o, fmt.Errorf("-compression must be none, or lz4 or zstd with a -size of at least %d", jsonBytesMin)
	}
	if *commits != "auto" && *commits != "each" {
		return o, errors.New("-commits must be auto or each")
	}
	o.codec, o.values = codec, newValues(o.size, isCompressed)
	o.warm = time.Duration(*warm * float64(time.Second))
	o.duration = time.Duration(*seconds * float64(time.Second))
	o.stallMin = time.Duration(*stallMs) * time.Millisecond
	o.commitEach = *commits == "each"
	switch {
	case *linger >= 0:
		o.linger = time.Duration(*linger) * time.Millisecond
	case o.rate == 0:
		o.linger = saturatedLinger
	}
	var err error
	o.connection, err = connectionSettings(strings.Split(*servers, ","), *credentials)
	return o, err
}

// emit prints one line for the harness.
func emit(line Result) {
	if err := json.NewEncoder(os.Stdout).Encode(line); err != nil {
		log.Fatal(err)
	}
}
