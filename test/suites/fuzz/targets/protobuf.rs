//! Messages of every kind. The first byte selects the kind, and the envelope is added unless the second is 0.
#![no_main]

use apimachinery::GroupVersionKind;
use schema::{conform, protobuf, roots};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let [choice, is_bare, rest @ ..] = input else { return };
    let Some((group, version, kind, _)) = roots().nth(usize::from(*choice) % roots().count()) else { return };
    let kind = GroupVersionKind::new(group, version, kind);
    let length = [rest.len() as u8 | 0x80, (rest.len() >> 7) as u8];
    let envelope: &[&[u8]] = if *is_bare == 0 { &[b"k8s\0", rest] } else { &[b"k8s\0\x12", &length, rest] };
    let Ok(mut object) = protobuf::decode(&envelope.concat(), &kind) else { return };
    if *is_bare != 0
        && conform(&kind, &mut object).is_ok()
        && let Some(bytes) = protobuf::encode(&object)
    {
        assert!(protobuf::decode(&bytes, &kind).is_ok(), "an encoded message can be decoded");
    }
});
