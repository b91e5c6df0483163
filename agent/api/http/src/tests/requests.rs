//! Sends requests to a [`TestServer`].

use super::*;

impl TestServer {
    pub(super) async fn get(&self, path: &str) -> TestResponse {
        self.send("GET", path, "").await
    }

    pub(super) async fn put(&self, path: &str, body: impl AsRef<[u8]>) -> TestResponse {
        self.send("PUT", path, body).await
    }

    pub(super) async fn delete(&self, path: &str) -> TestResponse {
        self.send("DELETE", path, "").await
    }

    pub(super) async fn send(
        &self,
        method: &str,
        path: &str,
        body: impl AsRef<[u8]>,
    ) -> TestResponse {
        TestResponse::parse(&self.exchange(method, path, body.as_ref()).await)
    }

    /// Sends a request with this handle's token, and returns the bytes of the response.
    pub(super) async fn exchange(&self, method: &str, path: &str, body: &[u8]) -> Vec<u8> {
        let token = match self.token.as_str() {
            "" => String::new(),
            token => format!("X-Consul-Token: {token}\r\n"),
        };
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{token}Content-Length: {}\r\n\r\n",
            body.len()
        );
        self.exchange_bytes(&[head.as_bytes(), body].concat()).await
    }

    /// Sends bytes and reads to the end.
    pub(super) async fn raw(&self, request: &[u8]) -> TestResponse {
        TestResponse::parse(&self.exchange_bytes(request).await)
    }

    async fn exchange_bytes(&self, request: &[u8]) -> Vec<u8> {
        let mut stream = self.connect();
        stream.write_all(request).await.unwrap();
        let mut response = Vec::new();
        let read = tokio::time::timeout(HANG, stream.read_to_end(&mut response)).await;
        let start = &request[..request.len().min(200)];
        assert!(
            matches!(read, Ok(Ok(_))),
            "no response to {}",
            start.escape_ascii()
        );
        response
    }

    /// Sends bytes and returns the first response, without waiting for the connection to close.
    pub(super) async fn first_answer(&self, request: &[u8]) -> TestResponse {
        let mut stream = self.connect();
        stream.write_all(request).await.unwrap();
        let mut response = Vec::new();
        loop {
            assert_ne!(
                stream.read_buf(&mut response).await.unwrap(),
                0,
                "closed early"
            );
            let text = String::from_utf8_lossy(&response).to_lowercase();
            let Some((head, body)) = text.split_once("\r\n\r\n") else {
                continue;
            };
            let (_, length) = head.split_once("content-length: ").unwrap();
            let length = length.split("\r\n").next().unwrap();
            if body.len() == length.parse::<usize>().unwrap() {
                return TestResponse::parse(&response);
            }
        }
    }

    /// Registers a node with a passing `serfHealth` check.
    pub(super) async fn register(&self, node: &str) {
        let check =
            json!({"CheckID": SERF_HEALTH, "Name": "Serf Health Status", "Status": "passing"});
        let body = json!({"Node": node, "Address": "127.0.0.1", "Check": check});
        self.put("/v1/catalog/register", body.to_string())
            .await
            .is(200, "true");
    }

    /// Creates a token with these rules, and returns a handle that sends it.
    pub(super) async fn user(&self, rules: &str) -> Self {
        let name = self.node.env().random.uuid();
        let policy = json!({"Name": name, "Rules": rules});
        self.put("/v1/acl/policy", policy.to_string()).await.json();
        let token = json!({"Policies": [{"Name": name}]});
        let token = self.put("/v1/acl/token", token.to_string()).await.json();
        self.with_token(token["SecretID"].as_str().unwrap())
    }

    pub(super) fn with_token(&self, secret: &str) -> Self {
        let mut handle = self.clone();
        secret.clone_into(&mut handle.token);
        handle
    }

    /// Replaces the rules of a user's token.
    pub(super) async fn grant(&self, user: &Self, rules: &str) {
        let policy = &user.get("/v1/acl/token/self").await.json()["Policies"][0];
        let path = format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap());
        let changed = json!({"Name": policy["Name"], "Rules": rules});
        self.put(&path, changed.to_string()).await.json();
    }

    /// Deletes a user's token.
    pub(super) async fn revoke(&self, user: &Self) {
        let token = user.get("/v1/acl/token/self").await.json();
        let path = format!("/v1/acl/token/{}", token["AccessorID"].as_str().unwrap());
        self.delete(&path).await.is(200, "true");
    }
}
