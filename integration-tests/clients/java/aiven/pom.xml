<?xml version="1.0" encoding="UTF-8"?>
<!-- Only resolves the jars of Aiven's tiered storage plug-in and its file system back end. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>integration</groupId>
  <artifactId>aiven</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <properties>
    <aiven.version>1.0.0</aiven.version>
  </properties>
  <dependencies>
    <dependency>
      <groupId>io.aiven</groupId>
      <artifactId>tiered-storage-for-apache-kafka-core</artifactId>
      <version>${aiven.version}</version>
    </dependency>
    <dependency>
      <groupId>io.aiven</groupId>
      <artifactId>tiered-storage-for-apache-kafka-storage-filesystem</artifactId>
      <version>${aiven.version}</version>
    </dependency>
  </dependencies>
</project>
