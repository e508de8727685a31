package org.apache.kafka.common.utils;

/** The file connectors of Kafka 4.3 get their version from this class, which Kafka 4.4 has in another package. */
public class AppInfoParser {
    public static String getVersion() {
        return org.apache.kafka.common.utils.internals.AppInfoParser.getVersion();
    }
}
