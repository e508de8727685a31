package standin;

import static java.util.concurrent.CompletableFuture.completedFuture;

import java.io.IOException;
import java.util.*;
import java.util.function.Function;
import kafka.server.ControllerServer;
import org.apache.kafka.common.*;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.controller.*;
import org.apache.kafka.server.authorizer.Authorizer;
import scala.Option;

/** Kafka's tests call the controller's objects for topic ids and ACLs. These look the same, and ask the cluster. */
class ControllerFacade {
    static ControllerServer create(Cluster cluster) {
        return new Facade<>(ControllerServer.class)
            .returns("clusterId", call -> cluster.id)
            .returns("authorizerPlugin", call -> authorizerPlugin(cluster))
            .returns("controller", call -> controller(cluster))
            .create();
    }

    private static Controller controller(Cluster cluster) {
        return new Facade<>(Controller.class)
            .returns("isActive", call -> true)
            .returns("findAllTopicIds", call -> completedFuture(topicIds(cluster, id -> id)))
            .returns("findTopicIds", call -> completedFuture(topicIds(cluster, id -> new ResultOrError<>(id))))
            .create();
    }

    private static Map<String, Object> topicIds(Cluster cluster, Function<Uuid, Object> wrap) throws IOException {
        var ids = new HashMap<String, Object>();
        for (var topic : cluster.running().get(0).metadata(null).data().topics()) {
            ids.put(topic.name(), wrap.apply(topic.topicId()));
        }
        return ids;
    }

    static Option<Plugin<Authorizer>> authorizerPlugin(Cluster cluster) {
        Authorizer authorizer = new Facade<>(Authorizer.class)
            .returns("acls", call -> cluster.admin().describeAcls(call.getArgument(0)).values().get())
            .returns("createAcls", call -> complete(cluster.admin().createAcls(call.getArgument(1)).all()))
            .returns("deleteAcls", call -> complete(cluster.admin().deleteAcls(call.getArgument(1)).all()))
            .create();
        return Option.apply(Plugin.wrapInstance(authorizer, null, ""));
    }

    /** Waits for a change of the ACLs, and returns the results that the test must still wait for: none. */
    private static List<?> complete(KafkaFuture<?> change) throws Exception {
        change.get();
        return List.of();
    }
}
