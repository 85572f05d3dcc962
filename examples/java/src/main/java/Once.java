import io.etcd.jetcd.ClientBuilder;
import io.etcd.jetcd.support.Errors;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ClientInterceptors;
import io.grpc.Context;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.stub.MetadataUtils;
import java.io.IOException;
import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicReference;

/**
 * Writes that are safe to retry. jetcd has no headers for a single call, so the idempotency key
 * travels in gRPC's context to an interceptor.
 */
final class Once {
    private static final long ATTEMPT_SECONDS = 5;
    /** Retries must end well before the server forgets the key, by default after 10 minutes. */
    private static final Duration RETRY_PERIOD = Duration.ofMinutes(1);
    private static final long RETRY_DELAY_MILLIS = 100;

    private static final Metadata.Key<String> KEY = header("idempotency-key");
    private static final Metadata.Key<String> EXECUTION = header("tenure-execution");
    private static final Context.Key<Attempt> ATTEMPT = Context.key("attempt");
    private static final ScheduledExecutorService TIMER =
            Executors.newSingleThreadScheduledExecutor(Once::daemon);

    /** The key that an attempt sends, and the headers of its response. */
    private record Attempt(String key, AtomicReference<Metadata> headers) {}

    private Once() {}

    /** Prepares a client for {@link #write}. */
    static ClientBuilder configure(ClientBuilder builder) {
        // jetcd's own retries would start on a timer's thread, without the context and its key.
        return builder.executorService(new ContextExecutor())
                .interceptor(new KeyInterceptor())
                .retryMaxAttempts(0);
    }

    /** Retries a write with one key. The function must send one write, the same each time. */
    static <T> T write(Callable<Future<T>> write) throws Exception {
        var attempt = new Attempt(UUID.randomUUID().toString(), new AtomicReference<>());
        Context keyed = Context.current().withValue(ATTEMPT, attempt);
        T response = retry(RETRY_PERIOD, () -> {
            try (var timed = keyed.withDeadlineAfter(ATTEMPT_SECONDS, TimeUnit.SECONDS, TIMER)) {
                return timed.call(write).get();
            }
        });
        Metadata headers = attempt.headers().get();
        if (headers == null || !headers.containsKey(EXECUTION)) {
            throw new IllegalStateException(
                    "the write was executed, but its idempotency key was not honoured");
        }
        return response;
    }

    /** Repeats a call after transient errors. No attempt begins after the period. */
    static <T> T retry(Duration period, Callable<T> call) throws Exception {
        long start = System.nanoTime();
        while (true) {
            try {
                return call.call();
            } catch (ExecutionException error) {
                Thread.sleep(RETRY_DELAY_MILLIS);
                Duration elapsed = Duration.ofNanos(System.nanoTime() - start);
                if (!isTransient(error) || elapsed.compareTo(period) > 0) {
                    throw error;
                }
            }
        }
    }

    private static boolean isTransient(Throwable error) {
        Status status = Status.fromThrowable(error);
        return switch (status.getCode()) {
            case UNAVAILABLE, DEADLINE_EXCEEDED, RESOURCE_EXHAUSTED -> true;
            // A connection that closes during a send has another code. If a token has expired,
            // jetcd logs in again for the next attempt.
            default -> status.getCause() instanceof IOException
                    || Errors.isAlwaysSafeToRetry(status);
        };
    }

    private static Metadata.Key<String> header(String name) {
        return Metadata.Key.of(name, Metadata.ASCII_STRING_MARSHALLER);
    }

    private static Thread daemon(Runnable task) {
        var thread = new Thread(task);
        thread.setDaemon(true);
        return thread;
    }

    /** Carries the caller's context to the threads on which jetcd starts its calls. */
    private static final class ContextExecutor extends ThreadPoolExecutor {
        ContextExecutor() {
            super(0, Integer.MAX_VALUE, 1, TimeUnit.MINUTES,
                    new SynchronousQueue<>(), Once::daemon);
        }

        @Override
        public void execute(Runnable task) {
            super.execute(Context.current().wrap(task));
        }
    }

    /** Sends the key of the context's attempt, and records the headers of the response. */
    private static final class KeyInterceptor implements ClientInterceptor {
        @Override
        public <Q, R> ClientCall<Q, R> interceptCall(
                MethodDescriptor<Q, R> method, CallOptions options, Channel next) {
            Attempt attempt = ATTEMPT.get();
            // A login also runs in the context of the write that needs it.
            if (attempt == null || "Authenticate".equals(method.getBareMethodName())) {
                return next.newCall(method, options);
            }
            var headers = new Metadata();
            headers.put(KEY, attempt.key());
            var trailers = new AtomicReference<Metadata>();
            Channel keyed = ClientInterceptors.intercept(
                    next,
                    MetadataUtils.newAttachHeadersInterceptor(headers),
                    MetadataUtils.newCaptureMetadataInterceptor(attempt.headers(), trailers));
            return keyed.newCall(method, options);
        }
    }
}
