import java.util.List;
import org.openapitools.client.ApiClient;
import org.openapitools.client.api.*;
import org.openapitools.client.model.*;

/** Produces, fetches, consumes in a group and works a queue with the generated client, and prints what it has read. */
public class Use {
    static final int WAIT_MS = 30_000;

    public static void main(String[] arguments) throws Exception {
        ApiClient client = new ApiClient().setBasePath(arguments[0]).setReadTimeout(2 * WAIT_MS);
        String topic = arguments[1], group = "group-" + topic, queue = "queue-" + topic;

        var records = new RecordsV3Api(client);
        var record = new ProduceRequest()
            .key(new ProduceRequestData().type(ProduceRequestData.TypeEnum.STRING).data("ann"))
            .value(new ProduceRequestData().type(ProduceRequestData.TypeEnum.JSON).data("lamp"));
        var receipt = records.produceRecord("-", topic, record, null, null, null, null, null, null, null, null, null);
        System.out.println("produced " + receipt.getProduceResponse().getOffset());

        var fetched = records.fetchRecords("-", topic, 0, null, "earliest", null, null, null, null, null, null, null, null);
        System.out.println("fetched " + fetched.getRecords().get(0).getKey().getData());

        for (String partition : List.of("-", "0")) {
            var consumed = records.consumeRecords(
                "-", topic, partition, null, null, null, null, new ConsumeRequest().fromBeginning(true));
            System.out.println("consumed " + consumed.getPartitionDataList().get(0).getRecords().get(0).getKey().getData());
        }

        var consumers = new ConsumerV2Api(client);
        consumers.createConsumerInstance(group, new NewInstance().name("one").autoOffsetReset("earliest"));
        consumers.subscribeConsumerInstance(group, "one", new NewSubscription().topics(List.of(topic)), null, null, null);
        var polled = consumers.pollConsumerInstance(group, "one", "auto", null, null, null, WAIT_MS, null, null, null);
        System.out.println("polled " + polled.getPartitionDataList().get(0).getRecords().get(0).getKey().getData());
        consumers.deleteConsumerInstance(group, "one", null);

        var queues = new ShareGroupV3Api(client);
        var wanted = new AcquireRequest().topics(List.of(topic)).timeout(WAIT_MS);
        var job = queues.acquireKraftShareGroupRecords("-", queue, wanted, null).getRecords().get(0);
        System.out.println("acquired " + job.getKey().getData());
        var done = queues.acknowledgeKraftShareGroupRecords("-", queue, new AcknowledgeRequest().addAcceptItem(job.getReceipt()));
        System.out.println("accepted " + done.getSuccesses().size());

        // A later release adds a field, and a value of an enum.
        var later = FetchedData.fromJson("{\"type\":\"LATER\",\"data\":1,\"colour\":\"red\"}");
        if (!"LATER".equals(later.getType())) throw new AssertionError(later);
        System.exit(0);
    }
}
