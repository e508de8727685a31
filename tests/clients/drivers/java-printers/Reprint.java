import com.squareup.wire.schema.Location;
import com.squareup.wire.schema.internal.parser.ProtoParser;
import java.nio.file.Files;
import java.nio.file.Path;
import org.apache.avro.Schema;

/** Parses each .avsc or .proto file with the library that Java's serializers use, and replaces it by its print. */
public class Reprint {
    public static void main(String[] names) throws Exception {
        for (String name : names) {
            String text = Files.readString(Path.of(name));
            String printed = name.endsWith(".avsc")
                ? new Schema.Parser().parse(text).toString()
                : ProtoParser.Companion.parse(Location.get(name), text).toSchema();
            Files.writeString(Path.of(name), printed);
        }
    }
}
