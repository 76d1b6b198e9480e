package inventory;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;

import java.util.function.Consumer;

/** A Spring Cloud Stream service that prints each attempt to handle an order. */
@SpringBootApplication
public class Inventory {
    public static void main(String[] args) {
        SpringApplication.run(Inventory.class, args);
    }

    @Bean
    public Consumer<String> reserve() {
        return order -> {
            System.out.println("attempt " + order);
            if (order.equals("poison")) {
                throw new IllegalArgumentException("cannot reserve stock for this order");
            }
        };
    }
}
