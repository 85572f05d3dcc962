<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>tenure.tests</groupId>
  <artifactId>microraft-adapter</artifactId>
  <version>1</version>
  <profiles>
    <profile>
      <id>microraft</id>
      <dependencies>
        <dependency>
          <groupId>io.microraft</groupId>
          <artifactId>microraft</artifactId>
          <version>0.9</version>
        </dependency>
        <!-- The tester's protocol is JSON. -->
        <dependency>
          <groupId>com.google.code.gson</groupId>
          <artifactId>gson</artifactId>
          <version>2.15.0</version>
        </dependency>
        <!-- Silences what MicroRaft logs. -->
        <dependency>
          <groupId>org.slf4j</groupId>
          <artifactId>slf4j-nop</artifactId>
          <version>1.7.36</version>
        </dependency>
      </dependencies>
    </profile>
  </profiles>
</project>
