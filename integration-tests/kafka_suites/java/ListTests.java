package org.apache.kafka.common.test;

import java.io.IOException;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.List;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import java.util.zip.ZipEntry;
import java.util.zip.ZipFile;
import net.bytebuddy.jar.asm.ClassReader;
import org.junit.platform.commons.annotation.Testable;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;

/** ListTests SUITE JAR...: prints a JUnit selector for each test that uses a cluster. The others would test only Kafka's classes. */
public final class ListTests {
    private ListTests() { }

    public static void main(String[] arguments) throws IOException, ClassNotFoundException {
        boolean clusterTests = "cluster".equals(arguments[0]);
        Pattern marker = Pattern.compile(clusterTests ? "test/api/ClusterTe" : "/Embedded(KafkaCluster|Connect)");
        for (String jar : List.of(arguments).subList(1, arguments.length)) {
            try (ZipFile zip = new ZipFile(jar)) {
                for (String file : zip.stream().map(ZipEntry::getName).filter(name -> name.endsWith(".class")).sorted().toList()) {
                    if (mentions(zip, file, marker)) {
                        String name = file.replace(".class", "").replace('/', '.');
                        print(Class.forName(name, false, ListTests.class.getClassLoader()), clusterTests);
                    }
                }
            }
        }
    }

    /** Whether the class or a superclass in the same jar refers to the marker. */
    private static boolean mentions(ZipFile zip, String file, Pattern marker) throws IOException {
        if (zip.getEntry(file) == null) {
            return false;
        }
        try (InputStream in = zip.getInputStream(zip.getEntry(file))) {
            byte[] bytes = in.readAllBytes();
            return marker.matcher(new String(bytes, StandardCharsets.ISO_8859_1)).find()
                || mentions(zip, new ClassReader(bytes).getSuperName() + ".class", marker);
        }
    }

    private static void print(Class<?> type, boolean clusterTests) {
        if (Modifier.isAbstract(type.getModifiers())) {
            return;
        }
        for (Method method : AnnotationSupport.findAnnotatedMethods(type, Testable.class, HierarchyTraversalMode.TOP_DOWN)) {
            if (clusterTests == Arrays.stream(method.getAnnotations()).anyMatch(a -> a.annotationType().getName().contains(".ClusterTe"))) {
                System.out.printf("%s#%s(%s)%n", type.getName(), method.getName(),
                    Arrays.stream(method.getParameterTypes()).map(Class::getName).collect(Collectors.joining(",")));
            }
        }
    }
}
