// Program example produces records, reads them back in a consumer group, and compares.
//
//	TIDELOG_BOOTSTRAP=HOST:PORT,... go run .
//
// For a secured cluster, also set TIDELOG_TLS_CA, and TIDELOG_TOKEN or TIDELOG_TOKEN_FILE.
//
// Needs the stubs of proto/tidelog/v1 in tidelogpb, see docs/languages.md.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log"
	"os"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"

	pb "tidelog.example/tidelogpb"
)

const (
	records = 300
	pause   = 10 * time.Millisecond
	within  = time.Minute

	// Brokers send messages of up to 17 MiB. With gRPC's default of 4 MiB a large record blocks the group.
	maxMessageBytes = 17 << 20
	largeValueBytes = 5 << 20
)

type place struct {
	partition uint32
	offset    int64
}

type record struct{ key, value string }

// refused is what a broker says to one item: the call went well, the item did not.
type refused struct{ reason *pb.Error }

func (r refused) Error() string { return r.reason.Name + ": " + r.reason.Message }

// reasonOf is the Error of Tidelog in err, or nil where no broker has spoken.
func reasonOf(err error) *pb.Error {
	var item refused
	if errors.As(err, &item) {
		return item.reason
	}
	for _, detail := range status.Convert(err).Details() {
		if reason, ok := detail.(*pb.Error); ok {
			return reason
		}
	}
	return nil
}

// transient tells a connection that broke, or a broker that is busy.
func transient(code codes.Code) bool {
	switch code {
	// An expired deadline can arrive as Canceled.
	case codes.Unavailable, codes.DeadlineExceeded, codes.Canceled, codes.ResourceExhausted, codes.Internal:
		return true
	}
	return false
}

// bearer sends an API token or OIDC token with every call.
type bearer string

func (b bearer) GetRequestMetadata(context.Context, ...string) (map[string]string, error) {
	return map[string]string{"authorization": "Bearer " + string(b)}, nil
}

func (bearer) RequireTransportSecurity() bool { return true }

// securityOptions turns on TLS if there is a CA file, and adds the token if there is one.
func securityOptions() ([]grpc.DialOption, error) {
	ca, token := os.Getenv("TIDELOG_TLS_CA"), os.Getenv("TIDELOG_TOKEN")
	if file := os.Getenv("TIDELOG_TOKEN_FILE"); token == "" && file != "" {
		text, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		token = string(text)
	}
	token = strings.TrimSpace(token)
	if ca == "" {
		if token != "" {
			return nil, errors.New("a token needs TLS: set TIDELOG_TLS_CA")
		}
		return []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}, nil
	}
	tls, err := credentials.NewClientTLSFromFile(ca, "")
	if err != nil {
		return nil, fmt.Errorf("TIDELOG_TLS_CA: %w", err)
	}
	options := []grpc.DialOption{grpc.WithTransportCredentials(tls)}
	if token != "" {
		options = append(options, grpc.WithPerRPCCredentials(bearer(token)))
	}
	return options, nil
}

// cluster calls any broker: all of them take all calls made here, and pass on what is for a leader.
type cluster struct {
	conns []*grpc.ClientConn
	turn  int
}

func dial(brokers []string) (*cluster, error) {
	// A broker that is frozen closes no connection: pings find it.
	pings := grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 2 * time.Second})
	limit := grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes))
	options, err := securityOptions()
	if err != nil {
		return nil, err
	}
	options = append(options, pings, limit)
	c := &cluster{}
	for _, broker := range brokers {
		conn, err := grpc.NewClient(broker, options...)
		if err != nil {
			return nil, err
		}
		c.conns = append(c.conns, conn)
	}
	return c, nil
}

// call tries broker after broker until attempt succeeds or fails for good. onDoubt is told of each
// failed attempt that may have had its effect all the same.
func (c *cluster) call(ctx context.Context, attempt func(context.Context, grpc.ClientConnInterface) error, onDoubt func()) error {
	giveUp := time.Now().Add(within)
	for {
		attemptCtx, cancel := context.WithTimeout(ctx, 15*time.Second)
		err := attempt(attemptCtx, c.conns[c.turn%len(c.conns)])
		cancel()
		if err == nil {
			return nil
		}
		reason := reasonOf(err)
		if onDoubt != nil && (reason == nil || reason.MaybeWritten) {
			onDoubt()
		}
		again := transient(status.Code(err))
		wait := 200 * time.Millisecond
		if reason != nil {
			again = reason.Retriable
			wait = max(wait, time.Duration(reason.RetryAfterMs)*time.Millisecond)
		}
		if !again || time.Now().After(giveUp) {
			return err
		}
		log.Printf("the next broker is tried: %v", err)
		time.Sleep(wait)
		c.turn++
	}
}

func (c *cluster) createTopic(ctx context.Context, name string) error {
	maxBatchBytes := fmt.Sprint(8 << 20)
	configs := []*pb.ConfigValue{{Name: "max.message.bytes", Value: &maxBatchBytes}}
	request := &pb.CreateTopicsRequest{Topics: []*pb.NewTopic{{Name: name, Partitions: 3, Configs: configs}}}
	return c.call(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		response, err := pb.NewAdminServiceClient(conn).CreateTopics(ctx, request)
		if err != nil {
			return err
		}
		// The name is ours alone: an attempt without an answer has created it.
		if reason := response.Results[0].GetError(); reason != nil && reason.Name != "TOPIC_ALREADY_EXISTS" {
			return refused{reason}
		}
		return nil
	}, nil)
}

// produce tells where the record lies: it is on disk at a majority of the replicas.
func (c *cluster) produce(ctx context.Context, topic string, r record, onDoubt func()) (at place, err error) {
	request := &pb.ProduceRecordsRequest{
		Topic:   topic,
		Records: []*pb.Record{{Key: []byte(r.key), Value: []byte(r.value)}},
		// The broker gives up before the call does, so that it can say what it knows.
		TimeoutMs: 4_000,
	}
	err = c.call(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
		defer cancel()
		response, err := pb.NewLogServiceClient(conn).ProduceRecords(ctx, request)
		if err != nil {
			return err
		}
		result := response.Results[0]
		if reason := result.GetError(); reason != nil {
			return refused{reason}
		}
		at = place{result.Partition, result.GetOffset()}
		return nil
	}, onDoubt)
	return at, err
}

// consume hands records to handle, shared with the other members of the group, until stop is closed.
//
// The broker commits what is acknowledged, about once a second and at the end. What is not comes again,
// so handle must not mind a record twice.
func (c *cluster) consume(group, topic string, stop <-chan struct{}, handle func(place, record)) error {
	for turn := 0; ; turn++ {
		err := subscribe(c.conns[turn%len(c.conns)], group, topic, stop, handle)
		select {
		case <-stop:
			return nil
		default:
		}
		// A member that was expired fails a precondition, which a new subscription heals.
		if code := status.Code(err); err != nil && !transient(code) && code != codes.FailedPrecondition {
			return err
		}
		log.Printf("the next broker is subscribed at: %v", err)
		time.Sleep(200 * time.Millisecond)
	}
}

func subscribe(conn grpc.ClientConnInterface, group, topic string, stop <-chan struct{}, handle func(place, record)) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stream, err := pb.NewGroupServiceClient(conn).Subscribe(ctx)
	if err != nil {
		return err
	}
	// Sends come from two goroutines, which a stream does not take at the same time.
	var sending sync.Mutex
	send := func(request *pb.SubscribeRequest) {
		sending.Lock()
		defer sending.Unlock()
		// An error here is io.EOF; Recv tells the reason.
		_ = stream.Send(request)
	}
	send(&pb.SubscribeRequest{Request: &pb.SubscribeRequest_Open{Open: &pb.SubscribeOpen{
		GroupId:       group,
		Subscription:  &pb.Subscription{Topics: []string{topic}, ClientId: "example"},
		Start:         &pb.OffsetSpec{Spec: &pb.OffsetSpec_Bound{Bound: pb.OffsetBound_OFFSET_BOUND_EARLIEST}},
		CreditRecords: 100,
	}}})
	go func() {
		select {
		case <-stop:
			// With the end of the requests the broker commits, leaves the group and ends the stream.
			sending.Lock()
			defer sending.Unlock()
			_ = stream.CloseSend()
		case <-ctx.Done():
		}
	}()
	for {
		response, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		batch := response.GetRecords()
		for _, fetched := range batch.GetRecords() {
			handle(place{batch.Partition, fetched.Offset}, record{string(fetched.Record.Key), string(fetched.Record.Value)})
			ack := &pb.SubscribeAck{Topic: batch.Topic, Partition: batch.Partition, Offsets: []int64{fetched.Offset}, GrantedEpoch: batch.GrantedEpoch}
			send(&pb.SubscribeRequest{Request: &pb.SubscribeRequest_Ack{Ack: ack}})
			send(&pb.SubscribeRequest{Request: &pb.SubscribeRequest_Credit{Credit: &pb.SubscribeCredit{Records: 1}}})
		}
	}
}

// committed tells how far the group is, by partition.
func (c *cluster) committed(ctx context.Context, group string) (map[uint32]int64, error) {
	done := map[uint32]int64{}
	err := c.call(ctx, func(ctx context.Context, conn grpc.ClientConnInterface) error {
		response, err := pb.NewGroupServiceClient(conn).FetchOffsets(ctx, &pb.FetchOffsetsRequest{GroupId: group})
		for _, entry := range response.GetOffsets() {
			done[entry.Partition] = entry.Committed.GetOffset()
		}
		return err
	}, nil)
	return done, err
}

// journal is what was read, shared by the goroutines.
type journal struct {
	sync.Mutex
	read map[place]record
}

func (j *journal) add(at place, r record) {
	j.Lock()
	defer j.Unlock()
	j.read[at] = r
}

func (j *journal) has(acked map[place]record) bool {
	j.Lock()
	defer j.Unlock()
	for at := range acked {
		if _, ok := j.read[at]; !ok {
			return false
		}
	}
	return true
}

func run(ctx context.Context) error {
	bootstrap := os.Getenv("TIDELOG_BOOTSTRAP")
	if bootstrap == "" {
		bootstrap = "127.0.0.1:7071"
	}
	c, err := dial(strings.Split(bootstrap, ","))
	if err != nil {
		return err
	}
	topic := "languages-go-" + rand.Text()
	if err := c.createTopic(ctx, topic); err != nil {
		return err
	}

	acked, doubted := map[place]record{}, map[record]bool{}
	got := &journal{read: map[place]record{}}
	stop, ended := make(chan struct{}), make(chan error, 1)
	go func() { ended <- c.consume(topic, topic, stop, got.add) }()
	for number := range records {
		r := record{fmt.Sprintf("user-%d", number%17), fmt.Sprintf("event %d", number)}
		if number == records/2 {
			r.value += strings.Repeat(" ", largeValueBytes)
		}
		at, err := c.produce(ctx, topic, r, func() { doubted[r] = true })
		if err != nil {
			return err
		}
		acked[at] = r
		time.Sleep(pause)
	}

	for giveUp := time.Now().Add(within); !got.has(acked) && time.Now().Before(giveUp); {
		select {
		case err := <-ended:
			return fmt.Errorf("the subscription ended: %w", err)
		case <-time.After(50 * time.Millisecond):
		}
	}
	close(stop)
	if err := <-ended; err != nil {
		return err
	}

	done, err := c.committed(ctx, topic)
	if err != nil {
		return err
	}
	for at, r := range acked {
		if got.read[at] != r {
			return fmt.Errorf("at %v: read %v, produced %v", at, got.read[at], r)
		}
		if done[at.partition] <= at.offset {
			return fmt.Errorf("%v is not committed: %v", at, done)
		}
	}
	duplicates := 0
	for at, r := range got.read {
		if _, ok := acked[at]; ok {
			continue
		}
		// An attempt without an answer may have written: the record is then there once more.
		if !doubted[r] {
			return fmt.Errorf("at %v: %v was never produced", at, r)
		}
		duplicates++
	}
	fmt.Printf("go: %d records acked and read, %d duplicates, committed %v\n", len(acked), duplicates, done)
	return nil
}

func main() {
	if err := run(context.Background()); err != nil {
		log.Fatal(err)
	}
}
