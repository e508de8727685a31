package standin;

import java.util.*;
import org.mockito.*;
import org.mockito.invocation.InvocationOnMock;
import org.mockito.stubbing.Answer;

/** Builds an object of one of Kafka's types that has only the given methods. Any other method fails the test. */
class Facade<T> {
    private final Class<T> type;
    private final Map<String, Answer<?>> methods = new HashMap<>();

    interface Action {
        void run(InvocationOnMock call) throws Throwable;
    }

    Facade(Class<T> type) {
        this.type = type;
        returns("toString", call -> type.getSimpleName());
    }

    Facade<T> returns(String method, Answer<?> answer) {
        methods.put(method, answer);
        return this;
    }

    Facade<T> does(String method, Action action) {
        return returns(method, call -> {
            action.run(call);
            return null;
        });
    }

    T create() {
        var settings = Mockito.withSettings().mockMaker(MockMakers.SUBCLASS).stubOnly().defaultAnswer(this::answer);
        return Mockito.mock(type, settings);
    }

    private Object answer(InvocationOnMock call) throws Throwable {
        String name = call.getMethod().getName();
        if (methods.containsKey(name)) return methods.get(name).answer(call);
        boolean isScalaDefaultArgument = name.contains("$default$");
        if (isScalaDefaultArgument || call.getMethod().isDefault()) return call.callRealMethod();
        // An Error, because the tests retry after exceptions and failed assertions.
        throw new Error("the stand-in has no " + type.getSimpleName() + "." + name);
    }
}
