use super::*;
use crate::testing::on_a_node;

#[test]
fn an_atomic_batch_stops_at_the_operation_that_passes_the_size_limit() {
    on_a_node(async |worker, _| {
        let value = "x".repeat(1 << 20);
        write(worker, "large", &[value.as_str(); 3]).await;
        let all = json!({ "all_versions": true });
        let copies: Vec<_> = (0..40).map(|number| copy("large", &format!("copy/{number}"), &all)).collect();
        let body = json!({ "operations": copies, "atomic": true });
        let (status, problem) = call(worker, "root", "POST", "bulk", &body).await;
        assert_eq!(status, 413, "{problem}");
        let fitting = worker.app.barrier.node().command_bytes_max() / (3 << 20);
        assert_eq!(problem["errors"][0]["index"], fitting, "{problem}");
        assert_eq!(metadata(worker, "copy/0").await, Value::Null);
    });
}
