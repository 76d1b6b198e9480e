package billing;

import org.springframework.amqp.AmqpRejectAndDontRequeueException;
import org.springframework.amqp.core.AnonymousQueue;
import org.springframework.amqp.core.BindingBuilder;
import org.springframework.amqp.core.Declarables;
import org.springframework.amqp.core.Queue;
import org.springframework.amqp.core.QueueBuilder;
import org.springframework.amqp.core.TopicExchange;
import org.springframework.amqp.rabbit.annotation.RabbitListener;
import org.springframework.amqp.rabbit.connection.CachingConnectionFactory;
import org.springframework.amqp.rabbit.connection.CorrelationData;
import org.springframework.amqp.rabbit.core.RabbitTemplate;
import org.springframework.amqp.rabbit.listener.SimpleMessageListenerContainer;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

import java.util.List;

/** A Spring AMQP service that sends itself orders, and prints what happens to each. */
@SpringBootApplication
public class Billing {
    public static void main(String[] args) {
        SpringApplication.run(Billing.class, args);
    }

    @Bean
    static Queue audit() {
        return new AnonymousQueue();
    }

    @Bean
    Declarables topology(Queue audit) {
        TopicExchange shop = new TopicExchange("shop");
        Queue billing =
                QueueBuilder.durable("billing")
                        .quorum()
                        .deadLetterExchange("")
                        .deadLetterRoutingKey("billing.dead")
                        .build();
        return new Declarables(
                shop,
                billing,
                new Queue("billing.dead"),
                new Queue("prices"),
                new Queue("payments"),
                new Queue("receipts"),
                BindingBuilder.bind(billing).to(shop).with("order.*"),
                BindingBuilder.bind(audit).to(shop).with("order.#"));
    }

    @RabbitListener(queues = "billing")
    void bill(String order) {
        if (order.equals("poison")) {
            throw new AmqpRejectAndDontRequeueException("cannot bill this order");
        }
        System.out.println("> billed " + order);
    }

    @RabbitListener(queues = "billing.dead")
    void reportDead(String order) {
        System.out.println("> dead " + order);
    }

    @RabbitListener(queues = "#{audit.name}")
    void record(String order) {
        System.out.println("> audited " + order);
    }

    @RabbitListener(queues = "prices")
    String price(String product) {
        return product + " costs 3";
    }

    /** Forwards payments in transactions. The first attempt fails after it has sent its receipt. */
    @Bean
    SimpleMessageListenerContainer payments(CachingConnectionFactory confirmed) {
        // Spring refuses transactions on a connection with confirms.
        CachingConnectionFactory plain =
                new CachingConnectionFactory(confirmed.getHost(), confirmed.getPort());
        RabbitTemplate template = new RabbitTemplate(plain);
        template.setChannelTransacted(true);
        SimpleMessageListenerContainer container = new SimpleMessageListenerContainer(plain);
        container.setChannelTransacted(true);
        container.setQueueNames("payments");
        container.setMessageListener(payment -> {
            boolean isRetry = payment.getMessageProperties().isRedelivered();
            template.convertAndSend("receipts", isRetry ? "committed" : "rolled back");
            if (!isRetry) {
                throw new IllegalStateException("the first attempt fails");
            }
        });
        return container;
    }

    @RabbitListener(queues = "receipts")
    void file(String receipt) {
        System.out.println("> receipt " + receipt);
    }

    @Bean
    ApplicationRunner sendOrders(RabbitTemplate template) {
        return args -> {
            for (String order : List.of("tea", "poison", "stray")) {
                CorrelationData sent = new CorrelationData();
                String key = order.equals("stray") ? "unknown" : "order.new";
                template.convertAndSend("shop", key, order, sent);
                if (sent.getFuture().get().ack()) {
                    String outcome = sent.getReturned() == null ? "confirmed" : "returned";
                    System.out.println("> " + outcome + " " + order);
                }
            }
            template.convertAndSend("payments", "3");
            System.out.println("> " + template.convertSendAndReceive("prices", "tea"));
        };
    }
}
