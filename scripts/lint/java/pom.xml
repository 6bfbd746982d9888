<?xml version="1.0" encoding="UTF-8"?>
<!-- Resolves the jars of scripts/lint/lint_java.py. Checkstyle 12 is the last release that runs on Java 17. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>integration</groupId>
  <artifactId>lint</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>com.puppycrawl.tools</groupId>
      <artifactId>checkstyle</artifactId>
      <version>12.3.1</version>
    </dependency>
  </dependencies>
</project>
