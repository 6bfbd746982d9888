<?xml version="1.0" encoding="UTF-8"?>
<!-- Only resolves the jars of Apache Avro. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>integration</groupId>
  <artifactId>schemas</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.avro</groupId>
      <artifactId>avro</artifactId>
      <version>1.12.2</version>
    </dependency>
  </dependencies>
</project>
