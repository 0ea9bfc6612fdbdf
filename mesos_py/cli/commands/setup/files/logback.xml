<!-- Without a configuration, Logback would fill the journal with debug messages. -->
<configuration>
  <appender name="JOURNAL" class="ch.qos.logback.core.ConsoleAppender">
    <encoder><pattern>%level %logger{0}: %msg%n</pattern></encoder>
  </appender>
  <root level="INFO"><appender-ref ref="JOURNAL"/></root>
</configuration>
