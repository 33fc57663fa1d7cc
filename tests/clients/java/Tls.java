import java.net.Proxy;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.Base64;
import javax.net.ssl.HttpsURLConnection;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/**
 * Gets URLs through the JDK's own TLS. The arguments come in fours: a URL, a file of trusted CAs, a client's
 * certificate and its key. It prints one line for each four: "ok", or the error.
 */
public final class Tls {
    private static final int TIMEOUT_MILLISECONDS = 60_000;

    public static void main(String[] words) {
        for (int at = 0; at < words.length; at += 4) {
            try {
                var context = SSLContext.getInstance("TLS");
                context.init(identity(words[at + 2], words[at + 3]), trust(words[at + 1]), null);
                int status = get(words[at], context);
                IO.println(status == 200 ? "ok" : "status " + status);
            } catch (Exception error) {
                IO.println(error.toString().replace('\n', ' '));
            }
        }
    }

    private static int get(String url, SSLContext context) throws Exception {
        var connection = (HttpsURLConnection) URI.create(url).toURL().openConnection(Proxy.NO_PROXY);
        connection.setSSLSocketFactory(context.getSocketFactory());
        connection.setReadTimeout(TIMEOUT_MILLISECONDS);
        try {
            return connection.getResponseCode();
        } finally {
            connection.disconnect();
        }
    }

    private static KeyManager[] identity(String certificate, String keyFile) throws Exception {
        var chain = certificates(certificate);
        var der = Base64.getMimeDecoder().decode(Files.readString(Path.of(keyFile)).replaceAll("-----.*-----", ""));
        var key = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm())
                .generatePrivate(new PKCS8EncodedKeySpec(der));
        var password = new char[0];
        var store = emptyStore();
        store.setKeyEntry("client", key, password, chain);
        var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        factory.init(store, password);
        return factory.getKeyManagers();
    }

    private static TrustManager[] trust(String file) throws Exception {
        var store = emptyStore();
        for (var ca : certificates(file)) {
            store.setCertificateEntry("ca" + store.size(), ca);
        }
        var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        factory.init(store);
        return factory.getTrustManagers();
    }

    /** PKCS #12 would spend most of the program's time on deriving keys from the password. */
    private static KeyStore emptyStore() throws Exception {
        var store = KeyStore.getInstance("JKS");
        store.load(null, null);
        return store;
    }

    private static Certificate[] certificates(String file) throws Exception {
        try (var in = Files.newInputStream(Path.of(file))) {
            return CertificateFactory.getInstance("X.509").generateCertificates(in).toArray(Certificate[]::new);
        }
    }
}
