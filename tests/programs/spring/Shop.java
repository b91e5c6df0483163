package shop;

import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.discovery.DiscoveryClient;
import org.springframework.core.env.Environment;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** Responds with a property and the number of its own instances. */
@SpringBootApplication
@RestController
public class Shop {
    @Autowired Environment environment;
    @Autowired DiscoveryClient discovery;

    @GetMapping("/")
    String show() {
        return environment.getProperty("greeting") + " " + discovery.getInstances("shop").size();
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }
}
