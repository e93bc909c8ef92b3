//! The objects of a cluster at one moment.
//!
//! A parsed object takes ten times its size. So a set that was read from a cluster or a backup has only the outline of each
//! object, which is all that its relations depend on, and keeps the rest compressed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;

use apimachinery::meta::ObjectExt as _;
use export::{Omission, built_in_kind};
use serde_json::Value;

use super::helm;
use super::needs::GATEWAY_API;
use super::objects::{ObjectName, group_of, remove_annotation};

const ZSTD_LEVEL: i32 = 1;

#[derive(Debug)]
pub struct SavedObject {
    /// The name of its resource.
    pub plural: String,
    /// The whole object, or its outline. Compare and write only what [`Self::whole`] returns.
    pub object: Value,
    packed: Option<Box<[u8]>>,
}

impl SavedObject {
    fn outlined(plural: &str, mut object: Value) -> io::Result<Self> {
        let mut packed = None;
        // Helm's records are compressed already.
        if !helm::is_record(&object) {
            packed = Some(zstd::bulk::compress(&serde_json::to_vec(&object)?, ZSTD_LEVEL)?.into());
            cut_to_outline(&mut object);
        }
        Ok(Self { plural: plural.to_owned(), object, packed })
    }

    pub fn whole(&self) -> Cow<'_, Value> {
        let Some(packed) = &self.packed else { return Cow::Borrowed(&self.object) };
        let text = zstd::decode_all(&**packed).expect("this process has compressed it");
        Cow::Owned(apimachinery::tree::parse(&text).expect("it was parsed before"))
    }

    /// Whether both are the same write of the same object.
    pub fn is_same_write(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.object, &other.object);
        !own.resource_version().is_empty()
            && (own.uid(), own.resource_version()) == (theirs.uid(), theirs.resource_version())
    }
}

/// Removes the records of `kubectl apply`, schemas, and the contents of objects that name no others.
fn cut_to_outline(object: &mut Value) {
    remove_annotation(object, "kubectl.kubernetes.io/last-applied-configuration");
    remove_from_each(object, "/metadata/managedFields", "fieldsV1");
    match built_in_kind(object) {
        "CustomResourceDefinition" => remove_from_each(object, "/spec/versions", "schema"),
        "" if group_of(object) == GATEWAY_API => {}
        "" | "ConfigMap" | "Secret" | "ControllerRevision" => apimachinery::meta::object_mut(object)
            .retain(|part, _| ["apiVersion", "kind", "metadata", "type"].contains(&part.as_str())),
        _ => {}
    }
}

fn remove_from_each(object: &mut Value, list: &str, field: &str) {
    let items = object.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
    for item in items.filter_map(Value::as_object_mut) {
        item.remove(field);
    }
}

#[derive(Clone, Debug, Default)]
pub struct ObjectSet(BTreeMap<ObjectName, Rc<SavedObject>>);

impl ObjectSet {
    /// Whether a plan can need the object. Nodes tell whether the policy of a copy would hold.
    fn takes(object: &Value) -> bool {
        let kind = built_in_kind(object);
        !(object.kind().is_empty()
            || export::is_transient(kind) && kind != "Node"
            || kind == "Pod" && export::controller_of(object).is_some())
    }

    pub fn add(&mut self, plural: &str, object: Value) {
        if Self::takes(&object) {
            let name = ObjectName::of(&object);
            self.0.insert(name, Rc::new(SavedObject { plural: plural.to_owned(), object, packed: None }));
        }
    }

    pub fn add_outline(&mut self, plural: &str, object: Value) -> io::Result<()> {
        if Self::takes(&object) {
            self.0.insert(ObjectName::of(&object), Rc::new(SavedObject::outlined(plural, object)?));
        }
        Ok(())
    }

    /// The same set with whole objects.
    pub fn unpacked(&self) -> Self {
        let mut whole = Self::default();
        for saved in self.0.values() {
            whole.add(&saved.plural, saved.whole().into_owned());
        }
        whole
    }

    pub fn set(&mut self, name: ObjectName, saved: Option<Rc<SavedObject>>) {
        match saved {
            Some(saved) => self.0.insert(name, saved),
            None => self.0.remove(&name),
        };
    }

    pub fn saved(&self, name: &ObjectName) -> Option<&Rc<SavedObject>> {
        self.0.get(name)
    }

    pub fn get(&self, name: &ObjectName) -> Option<&Value> {
        self.0.get(name).map(|saved| &saved.object)
    }

    pub fn has(&self, name: &ObjectName) -> bool {
        self.0.contains_key(name)
    }

    pub fn all(&self) -> impl Iterator<Item = (&ObjectName, &Rc<SavedObject>)> {
        self.0.iter()
    }

    pub fn within<'a>(&'a self, namespace: &str) -> impl Iterator<Item = (&'a ObjectName, &'a Value)> + use<'a> {
        let end = ObjectName::new(&format!("{namespace}\0"), "", "");
        self.0.range(ObjectName::new(namespace, "", "")..end).map(|(name, saved)| (name, &saved.object))
    }

    /// The objects of the namespace and the kind of `start` whose names begin with its name.
    pub fn beginning_with(&self, start: ObjectName) -> impl Iterator<Item = (&ObjectName, &Value)> {
        let end = ObjectName { name: format!("{}{}", start.name, char::MAX), ..start.clone() };
        self.0.range(start..end).map(|(name, saved)| (name, &saved.object))
    }

    /// Why an object of this set does not return.
    pub fn omission(&self, object: &Value) -> Option<Omission> {
        export::omission(object, || self.get(&ObjectName::new(object.namespace(), "service", object.name())))
    }

    pub fn returns(&self, name: &ObjectName) -> bool {
        self.get(name).is_some_and(|object| self.omission(object).is_none())
    }
}
