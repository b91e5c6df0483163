//! An S3 server that checks signatures, and issues keys for a web identity token.

use std::future::poll_fn;
use std::net::SocketAddr;
use std::path::Path;
use std::pin::Pin;

use hyper::body::{Body as _, Incoming};
use hyper::service::{Service, service_fn};
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioExecutor, TokioIo};
use s3s::auth::SimpleAuth;
use s3s::service::S3ServiceBuilder;

/// The access key that the server accepts.
pub(crate) const KEY: &str = "AKIDEXAMPLE";
/// The secret key that belongs to [`KEY`].
pub(crate) const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
/// The web identity token for which the server issues [`KEY`] and [`SECRET`].
pub(crate) const TOKEN: &str = "eyJhbGciOiJSUzI1NiJ9.e30.token-of-the-pod";

/// Serves the directories in `root` as buckets until the test ends, and returns the listen address.
///
/// The file `root/faults` lists requests that fail once each, one `METHOD STATUS CODE` per line. The method `GetObject` matches a
/// GET of a snapshot. If the file `root/encryption` exists, each write must request the algorithm and the KMS key in it.
pub(crate) fn serve(root: &Path, at: &str) -> SocketAddr {
    let root = root.to_owned();
    let files = s3s_fs::FileSystem::new(&root).expect("a folder");
    let mut builder = S3ServiceBuilder::new(files);
    builder.set_auth(SimpleAuth::from_single(KEY, SECRET));
    let service = builder.build();
    let listener = std::net::TcpListener::bind(at).expect("a port");
    let address = listener.local_addr().expect("bound");
    listener.set_nonblocking(true).expect("a socket");
    std::thread::spawn(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .expect("a runtime");
        runtime.block_on(async {
            let listener = tokio::net::TcpListener::from_std(listener).expect("a socket");
            let server = hyper_util::server::conn::auto::Builder::new(TokioExecutor::new());
            // `s3s_fs` creates a missing bucket on a write. Real servers answer `NoSuchBucket`.
            let answer = service_fn(move |request: Request<Incoming>| {
                let path = request.uri().path();
                let gets_object = request.method() == Method::GET && path.ends_with(".snap");
                let failed = next_fault(&root, request.method().as_str())
                    .or_else(|| gets_object.then(|| next_fault(&root, "GetObject"))?);
                let is_allowed = meets_encryption_policy(&root, &request);
                let is_sts = request.method() == Method::POST && path == "/";
                let bucket = path.split('/').nth(1).map(|name| root.join(name));
                let there = bucket.is_some_and(|folder| folder.is_dir());
                let service = service.clone();
                async move {
                    match failed {
                        Some((status, code)) => Ok(refuse(status, &code)),
                        None if !is_allowed => Ok(refuse(StatusCode::FORBIDDEN, "AccessDenied")),
                        None if is_sts => Ok(issue(request.into_body()).await),
                        None if there => {
                            let answered = Service::call(&service, request);
                            answered.await
                        }
                        None => Ok(refuse(StatusCode::NOT_FOUND, "NoSuchBucket")),
                    }
                }
            });
            while let Ok((stream, _)) = listener.accept().await {
                let connection = server
                    .serve_connection(TokioIo::new(stream), answer.clone())
                    .into_owned();
                tokio::spawn(connection);
            }
        });
    });
    address
}

fn meets_encryption_policy(root: &Path, request: &Request<Incoming>) -> bool {
    let header = |suffix| {
        request
            .headers()
            .get(format!("x-amz-server-side-encryption{suffix}"))?
            .to_str()
            .ok()
    };
    let asked: Vec<_> = ["", "-aws-kms-key-id"]
        .into_iter()
        .filter_map(header)
        .collect();
    match std::fs::read_to_string(root.join("encryption")) {
        Ok(demanded) if request.method() == Method::PUT => asked.join(" ") == demanded,
        // S3 refuses these headers in reads.
        _ => asked.is_empty(),
    }
}

fn refuse(status: StatusCode, code: &str) -> Response<s3s::Body> {
    let body = format!("<Error><Code>{code}</Code></Error>");
    let mut response = Response::new(s3s::Body::from(body));
    *response.status_mut() = status;
    response
}

/// Answers `AssumeRoleWithWebIdentity`, as Amazon's STS and MinIO do.
async fn issue(mut body: Incoming) -> Response<s3s::Body> {
    let mut form = Vec::new();
    while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
        let data = frame.expect("the whole request").into_data();
        form.extend_from_slice(&data.unwrap_or_default());
    }
    let form = String::from_utf8(form).expect("text");
    let has = |part: &str| form.split('&').any(|found| found == part);
    if !has("Action=AssumeRoleWithWebIdentity") || !has(&format!("WebIdentityToken={TOKEN}")) {
        return refuse(StatusCode::FORBIDDEN, "AccessDenied");
    }
    let keys = format!(
        "<Credentials><AccessKeyId>{KEY}</AccessKeyId><SecretAccessKey>{SECRET}</SecretAccessKey>\
         <SessionToken>a+b/c==</SessionToken><Expiration>2999-01-01T00:00:00Z</Expiration></Credentials>"
    );
    Response::new(s3s::Body::from(keys))
}

/// Removes the first fault for a method from the `faults` file, and returns it.
fn next_fault(root: &Path, method: &str) -> Option<(StatusCode, String)> {
    let file = root.join("faults");
    let text = std::fs::read_to_string(&file).ok()?;
    let mut lines: Vec<&str> = text.lines().collect();
    let known = |line: &&str| line.split(' ').next() == Some(method);
    let line = lines.remove(lines.iter().position(known)?);
    std::fs::write(&file, lines.join("\n")).expect("a writable folder");
    let (status, code) = line.split_once(' ')?.1.split_once(' ')?;
    Some((status.parse().expect("a status"), code.to_owned()))
}
