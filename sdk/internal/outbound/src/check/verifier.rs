//! Selects what verifies the certificates of nodes: the CAs of a policy, or those of the system.

use std::io;
use std::sync::Arc;

use kenger_tls::Verifier;
use kenger_types::policy::CaBundle;
use tokio::sync::OnceCell;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;

/// Loaded once, when the first namespace needs it.
static SYSTEM: OnceCell<Arc<Verifier>> = OnceCell::const_new();

/// Returns the verifier for a policy's CA, and whether that names a server.
///
/// # Errors
/// There is no certificate to trust.
pub async fn node_verifier(ca: Option<&CaBundle>, has_server_name: bool) -> io::Result<Arc<Verifier>> {
    match ca {
        Some(ca) => of_bundle(ca, has_server_name),
        None => of_system().await,
    }
}

fn of_bundle(ca: &CaBundle, has_server_name: bool) -> io::Result<Arc<Verifier>> {
    let listed = CertificateDer::pem_slice_iter(ca.as_str().as_bytes()).flatten().collect();
    Verifier::new(listed, Vec::new(), has_server_name)
        .ok_or_else(|| io::Error::other("the policy's CA contains no valid certificate; set it again"))
}

async fn of_system() -> io::Result<Arc<Verifier>> {
    let load = async || {
        let roots = tokio::task::spawn_blocking(rustls_native_certs::load_native_certs).await?;
        Verifier::new(Vec::new(), roots.certs, false).ok_or_else(|| {
            io::Error::other(
                "this machine has no trusted CA; install ca-certificates, or set the policy's CA",
            )
        })
    };
    SYSTEM.get_or_try_init(load).await.cloned()
}
