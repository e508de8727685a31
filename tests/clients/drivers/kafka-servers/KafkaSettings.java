// Prints each setting of this Kafka as a line: its owner, name, default (- for none), and how it is dynamic.

import java.util.Map;
import java.util.TreeMap;
import kafka.server.KafkaConfig;
import org.apache.kafka.common.config.ConfigDef;
import org.apache.kafka.coordinator.group.GroupConfig;
import org.apache.kafka.server.config.DynamicBrokerConfig;
import org.apache.kafka.storage.internals.log.LogConfig;

class KafkaSettings {
    public static void main(String[] arguments) {
        print("broker", KafkaConfig.configDef(), DynamicBrokerConfig.dynamicConfigUpdateModes());
        print("topic", LogConfig.configDefCopy(), Map.of());
        print("group", GroupConfig.CONFIG_DEF, Map.of());
    }

    private static void print(String owner, ConfigDef settings, Map<String, String> scopes) {
        for (ConfigDef.ConfigKey key : new TreeMap<>(settings.configKeys()).values()) {
            boolean hasDefault = key.hasDefault() && key.defaultValue != null;
            String value = hasDefault ? ConfigDef.convertToString(key.defaultValue, key.type) : "-";
            System.out.println(String.join("\t", owner, key.name, value, scopes.getOrDefault(key.name, "no")));
        }
    }
}
