import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.functions.OpenContext;
import org.apache.flink.api.common.functions.RichFilterFunction;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.state.ValueState;
import org.apache.flink.api.common.state.ValueStateDescriptor;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.connector.kafka.source.KafkaSource;
import org.apache.flink.connector.kafka.source.enumerator.initializer.OffsetsInitializer;
import org.apache.flink.core.execution.JobClient;
import org.apache.flink.core.execution.SavepointFormatType;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Comparator;
import java.util.Optional;
import java.util.Scanner;

/**
 * Copies each suspicious payment to the output topic exactly once, in a Flink mini cluster.
 *
 * <p>The job resumes from its newest checkpoint or savepoint in the folder {@code flink-state}. A
 * line on standard input stops it with a savepoint. The settings go to Flink, and {@code sink.uid}
 * lets the sink start without its state in another cluster.
 */
public final class FraudJob {
    private static final Path STATE = Path.of("flink-state").toAbsolutePath();

    private FraudJob() {}

    public static void main(String[] args) throws Exception {
        var arguments = Arguments.parse(args);
        var env = StreamExecutionEnvironment.getExecutionEnvironment(configure(arguments));
        env.fromSource(source(arguments), WatermarkStrategy.noWatermarks(), "payments")
                .uid("payments")
                .keyBy(value -> Payment.parse(value).card())
                .filter(new FraudRule())
                .uid("rule")
                .sinkTo(sink(arguments))
                .uid(arguments.settings().getOrDefault("sink.uid", "alerts"));
        JobClient job = env.executeAsync("fraud");
        var console = new Thread(() -> stopOnRequest(job));
        console.setDaemon(true);
        console.start();
        job.getJobExecutionResult().get();
    }

    private static KafkaSource<String> source(Arguments arguments) {
        return KafkaSource.<String>builder()
                .setBootstrapServers(arguments.bootstrap())
                .setTopics(arguments.input())
                .setGroupId(arguments.output() + "-flink")
                .setStartingOffsets(OffsetsInitializer.earliest())
                .setProperty("isolation.level", "read_committed")
                .setValueOnlyDeserializer(new SimpleStringSchema())
                .build();
    }

    private static KafkaSink<String> sink(Arguments arguments) {
        return KafkaSink.<String>builder()
                .setBootstrapServers(arguments.bootstrap())
                .setRecordSerializer(
                        KafkaRecordSerializationSchema.<String>builder()
                                .setTopic(arguments.output())
                                .setValueSerializationSchema(new SimpleStringSchema())
                                .build())
                .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
                .setTransactionalIdPrefix(arguments.output() + "-flink")
                .build();
    }

    private static Configuration configure(Arguments arguments) throws IOException {
        var config = new Configuration();
        config.setString("parallelism.default", "2");
        config.setString("execution.checkpointing.interval", "1s");
        config.setString("execution.checkpointing.dir", STATE.toUri().toString());
        config.setString(
                "execution.checkpointing.externalized-checkpoint-retention",
                "RETAIN_ON_CANCELLATION");
        Optional<Path> snapshot = newestSnapshot();
        if (snapshot.isPresent()) {
            System.out.println("resuming from " + snapshot.get().getFileName());
            config.setString("execution.state-recovery.path", snapshot.get().toUri().toString());
        }
        arguments.settings().forEach(config::setString);
        return config;
    }

    private static Optional<Path> newestSnapshot() throws IOException {
        try (var files = Files.walk(Files.createDirectories(STATE))) {
            return files.filter(file -> file.endsWith("_metadata"))
                    .max(Comparator.comparingLong(file -> file.toFile().lastModified()))
                    .map(Path::getParent);
        }
    }

    private static void stopOnRequest(JobClient job) {
        if (new Scanner(System.in).hasNextLine()) {
            String folder = STATE.toUri().toString();
            job.stopWithSavepoint(false, folder, SavepointFormatType.CANONICAL).join();
        }
    }

    private static final class FraudRule extends RichFilterFunction<String> {
        private static final long serialVersionUID = 1;

        private transient ValueState<String> history;

        @Override
        public void open(OpenContext context) {
            var descriptor = new ValueStateDescriptor<>("history", String.class);
            history = getRuntimeContext().getState(descriptor);
        }

        @Override
        public boolean filter(String value) throws IOException {
            var payment = Payment.parse(value);
            String before = history.value();
            history.update(payment.addTo(before));
            return payment.isSuspicious(before);
        }
    }
}
