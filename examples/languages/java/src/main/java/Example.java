import com.google.protobuf.Any;
import com.google.protobuf.ByteString;
import com.google.protobuf.InvalidProtocolBufferException;
import io.grpc.Grpc;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.TlsChannelCredentials;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.MetadataUtils;
import io.grpc.stub.StreamObserver;
import java.io.File;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.stream.Stream;
import tidelog.v1.Admin;
import tidelog.v1.AdminServiceGrpc;
import tidelog.v1.Common;
import tidelog.v1.Group;
import tidelog.v1.GroupServiceGrpc;
import tidelog.v1.Log;
import tidelog.v1.LogServiceGrpc;

/**
 * Produces records, reads them back in a consumer group, and compares.
 *
 * <pre>TIDELOG_BOOTSTRAP=HOST:PORT,... mvn compile exec:java</pre>
 *
 * <p>For a secured cluster, also set TIDELOG_TLS_CA, and TIDELOG_TOKEN or TIDELOG_TOKEN_FILE.
 */
public final class Example {
  private static final int RECORDS = 300;
  private static final Duration PAUSE = Duration.ofMillis(10);
  private static final Duration WITHIN = Duration.ofMinutes(1);
  private static final Duration OPEN_WITHIN = Duration.ofSeconds(10);
  private static final int LARGE_VALUE_BYTES = 5 << 20;

  /** Brokers send up to 17 MiB. With gRPC's default of 4 MiB a large record blocks the group. */
  private static final int MAX_MESSAGE_BYTES = 17 << 20;

  /** What a connection that broke, or a broker that is busy, ends a call with. */
  private static final Set<Status.Code> TRANSIENT =
      Set.of(
          Status.Code.UNAVAILABLE,
          Status.Code.DEADLINE_EXCEEDED,
          Status.Code.CANCELLED, // An expired deadline can arrive as this.
          Status.Code.RESOURCE_EXHAUSTED,
          Status.Code.INTERNAL);

  record Place(int partition, long offset) {}

  record Event(String key, String value) {}

  /** What a broker says to one item: the call went well, the item did not. */
  static final class Refused extends RuntimeException {
    private final transient Common.Error error;

    Refused(Common.Error error) {
      super(error.getName() + ": " + error.getMessage());
      this.error = error;
    }
  }

  /** The error of Tidelog in a failure, or null where no broker has spoken. */
  private static Common.Error errorOf(Throwable failure) {
    if (failure instanceof Refused refused) {
      return refused.error;
    }
    com.google.rpc.Status status = StatusProto.fromThrowable(failure);
    for (Any detail : status == null ? List.<Any>of() : status.getDetailsList()) {
      if (detail.is(Common.Error.class)) {
        try {
          return detail.unpack(Common.Error.class);
        } catch (InvalidProtocolBufferException garbled) {
          return null;
        }
      }
    }
    return null;
  }

  private static boolean isTransient(Throwable failure) {
    return TRANSIENT.contains(Status.fromThrowable(failure).getCode());
  }

  /** With a CA file, the channel uses TLS and sends the token with every call. */
  private static ManagedChannelBuilder<?> channelBuilder(String broker) {
    try {
      String ca = System.getenv().getOrDefault("TIDELOG_TLS_CA", "");
      String token = readToken();
      if (ca.isEmpty()) {
        if (!token.isEmpty()) {
          throw new IllegalArgumentException("a token needs TLS: set TIDELOG_TLS_CA");
        }
        return ManagedChannelBuilder.forTarget(broker).usePlaintext();
      }
      Metadata headers = new Metadata();
      if (!token.isEmpty()) {
        headers.put(
            Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER), "Bearer " + token);
      }
      return Grpc.newChannelBuilder(
              broker, TlsChannelCredentials.newBuilder().trustManager(new File(ca)).build())
          .intercept(MetadataUtils.newAttachHeadersInterceptor(headers));
    } catch (IOException unreadable) {
      throw new UncheckedIOException(unreadable);
    }
  }

  /** Returns the API token or OIDC token, or an empty string. */
  private static String readToken() throws IOException {
    String token = System.getenv().getOrDefault("TIDELOG_TOKEN", "");
    String file = System.getenv().getOrDefault("TIDELOG_TOKEN_FILE", "");
    return (token.isEmpty() && !file.isEmpty() ? Files.readString(Path.of(file)) : token).strip();
  }

  /** Calls any broker: all take all calls made here, and pass on what is for a leader. */
  static final class Cluster implements AutoCloseable {
    private final List<ManagedChannel> channels;
    private int turn;

    Cluster(String bootstrap) {
      // A broker that is frozen closes no connection: pings find it.
      channels =
          Stream.of(bootstrap.split(","))
              .map(Example::channelBuilder)
              .map(builder -> builder.maxInboundMessageSize(MAX_MESSAGE_BYTES))
              .map(builder -> builder.keepAliveTime(10, TimeUnit.SECONDS))
              .map(builder -> builder.keepAliveTimeout(2, TimeUnit.SECONDS).build())
              .toList();
    }

    ManagedChannel channel(int turn) {
      return channels.get(turn % channels.size());
    }

    /**
     * Tries broker after broker until {@code attempt} succeeds or fails for good. {@code onDoubt} is
     * told of each failed attempt that may have had its effect all the same.
     */
    <T> T call(Function<ManagedChannel, T> attempt, Runnable onDoubt) throws InterruptedException {
      long giveUp = System.nanoTime() + WITHIN.toNanos();
      while (true) {
        try {
          return attempt.apply(channel(turn));
        } catch (StatusRuntimeException | Refused failure) {
          Common.Error error = errorOf(failure);
          if (error == null || error.getMaybeWritten()) {
            onDoubt.run();
          }
          boolean again = error == null ? isTransient(failure) : error.getRetriable();
          if (!again || System.nanoTime() > giveUp) {
            throw failure;
          }
          System.err.println("the next broker is tried: " + failure.getMessage());
          Thread.sleep(Math.max(200, error == null ? 0 : error.getRetryAfterMs()));
          turn++;
        }
      }
    }

    void createTopic(String name) throws InterruptedException {
      Admin.ConfigValue.Builder config =
          Admin.ConfigValue.newBuilder()
              .setName("max.message.bytes")
              .setValue(String.valueOf(8 << 20));
      Admin.NewTopic topic =
          Admin.NewTopic.newBuilder().setName(name).setPartitions(3).addConfigs(config).build();
      Admin.CreateTopicsRequest request =
          Admin.CreateTopicsRequest.newBuilder().addTopics(topic).build();
      call(
          channel -> {
            Admin.CreateTopicsResult result =
                AdminServiceGrpc.newBlockingStub(channel)
                    .withDeadlineAfter(15, TimeUnit.SECONDS)
                    .createTopics(request)
                    .getResults(0);
            // The name is ours alone: an attempt without an answer has created it.
            if (result.hasError() && !result.getError().getName().equals("TOPIC_ALREADY_EXISTS")) {
              throw new Refused(result.getError());
            }
            return result;
          },
          () -> {});
    }

    /** Tells where the record lies: it is on disk at a majority of the replicas. */
    Place produce(String topic, Event event, Runnable onDoubt) throws InterruptedException {
      Common.Record record =
          Common.Record.newBuilder()
              .setKey(ByteString.copyFromUtf8(event.key()))
              .setValue(ByteString.copyFromUtf8(event.value()))
              .build();
      // The broker gives up before the call does, so that it can say what it knows.
      Log.ProduceRecordsRequest request =
          Log.ProduceRecordsRequest.newBuilder()
              .setTopic(topic)
              .addRecords(record)
              .setTimeoutMs(4_000)
              .build();
      return call(
          channel -> {
            Log.ProduceRecordsResult result =
                LogServiceGrpc.newBlockingStub(channel)
                    .withDeadlineAfter(5, TimeUnit.SECONDS)
                    .produceRecords(request)
                    .getResults(0);
            if (result.hasError()) {
              throw new Refused(result.getError());
            }
            return new Place(result.getPartition(), result.getOffset());
          },
          onDoubt);
    }

    /** How far the group is, by partition. */
    Map<Integer, Long> committed(String group) throws InterruptedException {
      Group.FetchOffsetsRequest request =
          Group.FetchOffsetsRequest.newBuilder().setGroupId(group).build();
      Group.FetchOffsetsResponse response =
          call(
              channel ->
                  GroupServiceGrpc.newBlockingStub(channel)
                      .withDeadlineAfter(5, TimeUnit.SECONDS)
                      .fetchOffsets(request),
              () -> {});
      Map<Integer, Long> done = new TreeMap<>();
      for (Group.GroupOffset entry : response.getOffsetsList()) {
        done.put(entry.getPartition(), entry.getCommitted().getOffset());
      }
      return done;
    }

    @Override
    public void close() {
      channels.forEach(ManagedChannel::shutdownNow);
    }
  }

  /**
   * Hands records to a handler, shared with the other members of the group, until it is stopped.
   *
   * <p>The broker commits what is acknowledged, about once a second and at the end. What is not comes
   * again, so the handler must not mind a record twice.
   */
  static final class Consumer implements StreamObserver<Group.SubscribeResponse> {
    private final Cluster cluster;
    private final Group.SubscribeOpen open;
    private final BiConsumer<Place, Event> handle;
    private final CompletableFuture<Void> ended = new CompletableFuture<>();
    private StreamObserver<Group.SubscribeRequest> requests;
    private boolean opened;
    private boolean stopped;
    private int turn;

    Consumer(Cluster cluster, String group, String topic, BiConsumer<Place, Event> handle) {
      this.cluster = cluster;
      this.handle = handle;
      open =
          Group.SubscribeOpen.newBuilder()
              .setGroupId(group)
              .setSubscription(
                  Group.Subscription.newBuilder().addTopics(topic).setClientId("example"))
              .setStart(
                  Common.OffsetSpec.newBuilder()
                      .setBound(Common.OffsetBound.OFFSET_BOUND_EARLIEST))
              .setCreditRecords(100)
              .build();
    }

    synchronized void subscribe() {
      StreamObserver<Group.SubscribeRequest> stream =
          GroupServiceGrpc.newStub(cluster.channel(turn)).subscribe(this);
      requests = stream;
      opened = false;
      stream.onNext(Group.SubscribeRequest.newBuilder().setOpen(open).build());
      // Pings begin once there is a connection; a frozen broker accepts one and says nothing on it.
      CompletableFuture.delayedExecutor(OPEN_WITHIN.toSeconds(), TimeUnit.SECONDS)
          .execute(() -> giveUpUnlessOpened(stream));
    }

    private synchronized void giveUpUnlessOpened(StreamObserver<Group.SubscribeRequest> stream) {
      if (requests == stream && !opened) {
        stream.onError(Status.CANCELLED.withDescription("not opened in time").asException());
      }
    }

    /** With the end of the requests the broker commits, leaves the group and ends the stream. */
    CompletableFuture<Void> stop() {
      synchronized (this) {
        stopped = true;
        requests.onCompleted();
      }
      return ended;
    }

    @Override
    public void onNext(Group.SubscribeResponse response) {
      synchronized (this) {
        opened = true;
      }
      Group.SubscribeRecords batch = response.getRecords();
      for (Log.FetchedRecord fetched : batch.getRecordsList()) {
        Common.Record record = fetched.getRecord();
        handle.accept(
            new Place(batch.getPartition(), fetched.getOffset()),
            new Event(record.getKey().toStringUtf8(), record.getValue().toStringUtf8()));
        Group.SubscribeAck ack =
            Group.SubscribeAck.newBuilder()
                .setTopic(batch.getTopic())
                .setPartition(batch.getPartition())
                .addOffsets(fetched.getOffset())
                .setGrantedEpoch(batch.getGrantedEpoch())
                .build();
        Group.SubscribeCredit credit = Group.SubscribeCredit.newBuilder().setRecords(1).build();
        // `stop` comes from another thread, and a stream takes one at a time.
        synchronized (this) {
          if (!stopped) {
            requests.onNext(Group.SubscribeRequest.newBuilder().setAck(ack).build());
            requests.onNext(Group.SubscribeRequest.newBuilder().setCredit(credit).build());
          }
        }
      }
    }

    @Override
    public void onError(Throwable failure) {
      // The member may have been expired, which a new subscription heals.
      Status.Code code = Status.fromThrowable(failure).getCode();
      boolean again = code == Status.Code.FAILED_PRECONDITION;
      if (!again && !isTransient(failure)) {
        ended.completeExceptionally(failure);
        return;
      }
      System.err.println("the next broker is subscribed at: " + failure.getMessage());
      again();
    }

    @Override
    public void onCompleted() {
      again();
    }

    private void again() {
      CompletableFuture.delayedExecutor(200, TimeUnit.MILLISECONDS)
          .execute(
              () -> {
                synchronized (this) {
                  if (stopped) {
                    ended.complete(null);
                    return;
                  }
                  turn++;
                  subscribe();
                }
              });
    }
  }

  private static void check(boolean holds, String otherwise) {
    if (!holds) {
      throw new IllegalStateException(otherwise);
    }
  }

  private static void run(Cluster cluster) throws Exception {
    String topic = "languages-java-" + UUID.randomUUID();
    cluster.createTopic(topic);

    Map<Place, Event> acked = new ConcurrentHashMap<>();
    Map<Place, Event> read = new ConcurrentHashMap<>();
    Set<Event> doubted = new HashSet<>();
    Consumer consumer = new Consumer(cluster, topic, topic, read::put);
    consumer.subscribe();
    for (int number = 0; number < RECORDS; number++) {
      String padding = " ".repeat(number == RECORDS / 2 ? LARGE_VALUE_BYTES : 0);
      Event event = new Event("user-" + number % 17, "event " + number + padding);
      acked.put(cluster.produce(topic, event, () -> doubted.add(event)), event);
      Thread.sleep(PAUSE.toMillis());
    }

    long giveUp = System.nanoTime() + WITHIN.toNanos();
    while (!read.keySet().containsAll(acked.keySet())
        && !consumer.ended.isDone()
        && System.nanoTime() < giveUp) {
      Thread.sleep(50);
    }
    consumer.stop().get(WITHIN.toSeconds(), TimeUnit.SECONDS);

    Map<Integer, Long> done = cluster.committed(topic);
    acked.forEach(
        (place, event) -> {
          check(event.equals(read.get(place)), place + " was not read as it was produced");
          check(done.getOrDefault(place.partition(), 0L) > place.offset(), place + " not committed");
        });
    // An attempt without an answer may have written: the record is then there once more.
    Map<Place, Event> extra = new ConcurrentHashMap<>(read);
    extra.keySet().removeAll(acked.keySet());
    check(doubted.containsAll(extra.values()), "more was read than was produced: " + extra);
    System.out.printf(
        "java: %d records acked and read, %d duplicates, committed %s%n",
        acked.size(), extra.size(), done);
  }

  public static void main(String[] args) {
    String bootstrap = System.getenv().getOrDefault("TIDELOG_BOOTSTRAP", "127.0.0.1:7071");
    try (Cluster cluster = new Cluster(bootstrap)) {
      run(cluster);
    } catch (Exception failure) {
      failure.printStackTrace();
      System.exit(1);
    }
    // A connection to a frozen broker that is still being made keeps threads of gRPC alive.
    System.exit(0);
  }
}
