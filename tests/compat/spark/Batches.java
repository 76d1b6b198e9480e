import org.apache.spark.api.java.function.VoidFunction2;
import org.apache.spark.sql.Dataset;
import org.apache.spark.sql.Row;
import org.apache.spark.sql.SparkSession;

/**
 * The job of test_spark.py: {@code Batches BOOTSTRAP TOPIC CHECKPOINTS}. It prints one line for
 * each micro-batch: the batch's id, and then its values.
 */
final class Batches {
    private Batches() {}

    public static void main(String[] args) throws Exception {
        var spark =
                SparkSession.builder()
                        .master("local[2]")
                        .config("spark.driver.host", "127.0.0.1")
                        .config("spark.ui.enabled", false)
                        .getOrCreate();
        VoidFunction2<Dataset<Row>, Long> print = Batches::print;
        spark.readStream()
                .format("kafka")
                .option("kafka.bootstrap.servers", args[0])
                .option("kafka.isolation.level", "read_committed")
                .option("subscribe", args[1])
                .option("startingOffsets", "earliest")
                .option("maxOffsetsPerTrigger", 500)
                .load()
                .selectExpr("cast(value as string)")
                .writeStream()
                .option("checkpointLocation", args[2])
                .foreachBatch(print)
                .start()
                .awaitTermination();
    }

    private static void print(Dataset<Row> batch, Long id) {
        var values = batch.collectAsList().stream().map(row -> row.getString(0)).toList();
        System.out.println(id + " " + String.join(" ", values));
    }
}
