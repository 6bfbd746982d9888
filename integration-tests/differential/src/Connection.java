package differential;

import static differential.Json.object;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.node.ObjectNode;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.Socket;
import java.net.SocketTimeoutException;
import java.nio.ByteBuffer;
import org.apache.kafka.common.requests.RequestHeader;
import org.apache.kafka.common.requests.ResponseHeader;

/** A client's connection to one node. The next request reopens it after a disconnect. */
final class Connection {
    /** The only field of the response if the broker closed the connection instead. */
    static final String DISCONNECTED = "disconnected";

    private final int port;
    private final String clientId;
    private volatile Socket socket;
    private int correlationId;

    Connection(int port, String clientId) {
        this.port = port;
        this.clientId = clientId;
    }

    /** Waits for the response; a timeout of 0 means no limit. */
    ObjectNode call(Api api, int version, JsonNode request, int timeoutMs) {
        try {
            if (socket == null || socket.isClosed()) {
                socket = new Socket(InetAddress.getLoopbackAddress(), port);
                socket.setTcpNoDelay(true);
            }
            socket.setSoTimeout(timeoutMs);
            RequestHeader header = write(api, version, request);
            if (request.path("acks").asInt(1) == 0) {
                // A broker reports the failure of such a request by closing the connection.
                Api probe = Api.named("ApiVersions");
                read(probe, write(probe, 0, object()));
                return object();
            }
            return read(api, header);
        } catch (SocketTimeoutException error) {
            close();
            return object("timedOut", true);
        } catch (IOException error) {
            close();
            return object(DISCONNECTED, true);
        }
    }

    void close() {
        try {
            if (socket != null) {
                socket.close();
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private RequestHeader write(Api api, int version, JsonNode request) throws IOException {
        RequestHeader header = new RequestHeader(api.key, (short) version, clientId, ++correlationId);
        ByteBuffer message = api.encode(header, request);
        socket.getOutputStream().write(ByteBuffer.allocate(4 + message.remaining()).putInt(message.remaining()).put(message).array());
        return header;
    }

    private ObjectNode read(Api api, RequestHeader request) throws IOException {
        DataInputStream input = new DataInputStream(socket.getInputStream());
        ByteBuffer frame = ByteBuffer.allocate(input.readInt());
        input.readFully(frame.array());
        try {
            int received = ResponseHeader.parse(frame, api.key.responseHeaderVersion(request.apiVersion())).correlationId();
            return received == request.correlationId() ? api.decode(frame, request.apiVersion()) : object("correlationId", received);
        } catch (RuntimeException error) {
            return object("malformed", error.toString());
        }
    }
}
