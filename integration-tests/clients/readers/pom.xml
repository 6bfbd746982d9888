<?xml version="1.0" encoding="UTF-8"?>
<!-- Only resolves the jars of the old Java client. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>integration</groupId>
  <artifactId>readers</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka-clients</artifactId>
      <version>2.8.2</version>
    </dependency>
    <dependency>
      <groupId>org.slf4j</groupId>
      <artifactId>slf4j-nop</artifactId>
      <version>1.7.36</version>
    </dependency>
  </dependencies>
</project>
