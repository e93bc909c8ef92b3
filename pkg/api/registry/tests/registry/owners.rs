//! Field ownership and admission: fields that admission adds have no owner, and a list that it damages is rebuilt.

use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiResult, UserInfo};
use async_trait::async_trait;
use registry::{AdmissionHook, AdmissionRequest, ObjectChange, Registry, ServiceOptions, WriteCall};
use serde_json::{Value, json};

/// Adds a label and, optionally, damages `managedFields`.
struct Meddler {
    spoils: bool,
    reads: bool,
}

#[async_trait]
impl AdmissionHook for Meddler {
    async fn mutate(&self, _: &AdmissionRequest<'_>, object: Option<&mut Value>, _: Option<&Value>) -> ApiResult<()> {
        if let Some(object) = object {
            object["metadata"]["labels"]["meddled"] = "yes".into();
            if self.spoils {
                object["metadata"]["managedFields"] = json!([{ "manager": "nobody" }]);
            }
        }
        Ok(())
    }

    async fn validate(&self, _: &AdmissionRequest<'_>, new: Option<&Value>, _: Option<&Value>) -> ApiResult<()> {
        assert!(!self.reads || new.unwrap().at("metadata/managedFields").is_some());
        Ok(())
    }

    fn reads_managed_fields(&self) -> bool {
        self.reads
    }
}

/// The fields of the single owner after creation and after an update, and the warnings.
async fn owned(meddler: Meddler) -> (Value, Value, Vec<String>) {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let storage = storage::Storage::open(storage::Config::new(directory.path().join("db"))).await.unwrap();
    let options = registry::Options { storage, resources: apis::resources(), services: ServiceOptions::default() };
    let registry = Registry::new(options).unwrap();
    let user = UserInfo::new("test", []);
    let found = registry.built_in().newest("", "configmaps").unwrap();
    let call = WriteCall {
        resource: found.resource,
        version: found.version,
        subresource: "",
        namespace: "default",
        name: "m",
        user: &user,
        field_manager: "test",
        stated: Default::default(),
        dry_run: false,
        admission: &meddler,
        warnings: std::sync::Mutex::default(),
    };
    let fields = |body: &[u8]| -> Value {
        let object: Value = serde_json::from_slice(body).unwrap();
        let [entry] = object.array_at("metadata/managedFields") else { panic!("{object}") };
        assert_eq!((entry.str_at("manager"), entry.str_at("operation")), ("test", "Update"));
        entry["fieldsV1"].clone()
    };
    let object = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "m" }, "data": { "a": "1" } });
    let made = fields(&registry.create(&call, object).await.unwrap());
    let change = |mut object: Value| {
        object["data"]["b"] = "2".into();
        Ok(object)
    };
    let changed = fields(&registry.update(&call, ObjectChange::Patch(&change)).await.unwrap().body);
    (made, changed, call.take_warnings())
}

#[tokio::test]
async fn owners_are_the_same_whether_admission_reads_them_or_not() {
    for spoils in [false, true] {
        assert_eq!(owned(Meddler { spoils, reads: true }).await, owned(Meddler { spoils, reads: false }).await);
    }
}

#[tokio::test]
async fn fields_added_by_admission_have_no_owner() {
    let (made, changed, warnings) = owned(Meddler { spoils: false, reads: false }).await;
    assert_eq!(made, json!({ "f:data": { ".": {}, "f:a": {} } }));
    assert_eq!(changed, json!({ "f:data": { ".": {}, "f:a": {}, "f:b": {} } }));
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[tokio::test]
async fn managed_fields_damaged_by_admission_are_rebuilt() {
    let (made, changed, warnings) = owned(Meddler { spoils: true, reads: false }).await;
    assert_eq!(made["f:data"], json!({ ".": {}, "f:a": {} }));
    assert_eq!(changed["f:data"], json!({ ".": {}, "f:a": {}, "f:b": {} }));
    assert_eq!(warnings.len(), 2);
    assert!(warnings[0].starts_with(".metadata.managedFields was in an invalid state after admission"), "{warnings:?}");
}
