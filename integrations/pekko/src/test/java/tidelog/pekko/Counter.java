package tidelog.pekko;

import org.apache.pekko.actor.typed.ActorRef;
import org.apache.pekko.persistence.typed.PersistenceId;
import org.apache.pekko.persistence.typed.javadsl.CommandHandler;
import org.apache.pekko.persistence.typed.javadsl.EventHandler;
import org.apache.pekko.persistence.typed.javadsl.EventSourcedBehavior;
import org.apache.pekko.persistence.typed.javadsl.RetentionCriteria;

/** The README's example. An event is an amount, and the state is the sum of the amounts. */
final class Counter extends EventSourcedBehavior<Counter.Add, Long, Long> {
    record Add(long amount, ActorRef<Long> replyTo) {}

    Counter(String name) {
        super(PersistenceId.of("counter", name));
    }

    @Override
    public Long emptyState() {
        return 0L;
    }

    @Override
    public CommandHandler<Add, Long, Long> commandHandler() {
        return (sum, add) -> Effect().persist(add.amount()).thenReply(add.replyTo(), now -> now);
    }

    @Override
    public EventHandler<Long, Long> eventHandler() {
        return Long::sum;
    }

    @Override
    public RetentionCriteria retentionCriteria() {
        return RetentionCriteria.snapshotEvery(10, 1).withDeleteEventsOnSnapshot();
    }
}
