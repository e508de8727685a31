// Runs Kafka's command-line tools one after the other in one JVM, because starting a JVM takes most of a tool's time.
//
// Each line of stdin has, separated by tabs: a tool's class, its stdin in Base64, and its arguments. The response is a
// line with the tool's exit code, a tab, and its stdout in Base64.

import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Base64;
import java.util.List;
import org.apache.kafka.common.utils.internals.Exit;

public class ToolRunner {
    private static Integer exitCode;
    private static final List<Runnable> hooks = new ArrayList<>();

    public static void main(String[] ignored) throws Exception {
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in));
        PrintStream responses = System.out;
        Exit.setShutdownHookAdder((name, hook) -> hooks.add(hook));
        Exit.setExitProcedure((code, message) -> {
            // A tool may catch the exception and exit again, so only the first code counts.
            if (exitCode == null) exitCode = code;
            throw new IllegalStateException("exit");
        });
        for (String line; (line = requests.readLine()) != null; ) {
            String[] fields = line.split("\t", -1);
            ByteArrayOutputStream output = new ByteArrayOutputStream();
            System.setIn(new ByteArrayInputStream(Base64.getDecoder().decode(fields[1])));
            System.setOut(new PrintStream(output, true));
            int code = run(fields[0], Arrays.copyOfRange(fields, 2, fields.length));
            responses.println(code + "\t" + Base64.getEncoder().encodeToString(output.toByteArray()));
            responses.flush();
        }
        Runtime.getRuntime().halt(0);
    }

    private static int run(String tool, String[] arguments) throws ReflectiveOperationException {
        exitCode = null;
        hooks.clear();
        try {
            Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
        } catch (InvocationTargetException failure) {
            if (exitCode == null) {
                failure.printStackTrace();
                exitCode = 1;
            }
        }
        hooks.forEach(Runnable::run);
        return exitCode == null ? 0 : exitCode;
    }
}
