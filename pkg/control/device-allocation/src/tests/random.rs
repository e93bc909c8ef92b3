//! Random small claims: the search finds the same devices as a slow one that tries every choice.

use proptest::prelude::*;

use super::*;

const PARTS: i64 = 3;

#[derive(Clone, Debug)]
struct Dev {
    kind: u8,
    bus: u8,
    is_tainted: bool,
    is_used: bool,
    /// Of the pool's counter, which has [`PARTS`].
    parts: i64,
}

#[derive(Clone, Debug)]
struct Wish {
    /// Any kind if there is none.
    kind: Option<u8>,
    count: usize,
    tolerates: bool,
    is_admin: bool,
}

/// Alternatives of one request; one alternative is an exact request.
type Choice = Vec<Wish>;

#[derive(Clone, Debug)]
struct Ask {
    requests: Vec<Choice>,
    /// Whether all devices must be on the same bus, or all on different ones.
    same_bus: Option<bool>,
}

fn devices() -> impl Strategy<Value = Vec<Dev>> {
    let device = (0..2_u8, 0..2_u8, prop::bool::weighted(0.1), prop::bool::weighted(0.1), 0..3_i64);
    let device =
        device.prop_map(|(kind, bus, is_tainted, is_used, parts)| Dev { kind, bus, is_tainted, is_used, parts });
    prop::collection::vec(device, 2..7)
}

fn wish() -> impl Strategy<Value = Wish> {
    let parts = (prop::option::weighted(0.3, 0..2_u8), 1..3_usize, any::<bool>(), prop::bool::weighted(0.1));
    parts.prop_map(|(kind, count, tolerates, is_admin)| Wish { kind, count, tolerates, is_admin })
}

fn ask() -> impl Strategy<Value = Ask> {
    let requests = prop::collection::vec(prop::collection::vec(wish(), 1..3), 1..3);
    (requests, prop::option::weighted(0.4, any::<bool>())).prop_map(|(mut requests, same_bus)| {
        // Alternatives cannot have admin access.
        for choice in requests.iter_mut().filter(|choice| choice.len() > 1) {
            choice.iter_mut().for_each(|wish| wish.is_admin = false);
        }
        Ask { requests, same_bus }
    })
}

/// One claim, or two with up to three requests together.
fn asks() -> impl Strategy<Value = Vec<Ask>> {
    prop::collection::vec(ask(), 1..3).prop_map(|mut asks| {
        if let [_, second] = &mut asks[..] {
            second.requests.truncate(1);
        }
        asks
    })
}

/// A chosen device: claim, request, alternative, device.
type Pick = (usize, usize, usize, usize);

/// Whether a complete choice keeps all rules.
fn is_valid(devices: &[Dev], asks: &[Ask], picks: &[Pick]) -> bool {
    let wish = |pick: &Pick| &asks[pick.0].requests[pick.1][pick.2];
    let each = picks.iter().enumerate().all(|(i, pick)| {
        let device = &devices[pick.3];
        let wish_here = wish(pick);
        // The order of picks matters only for admin access: it may come after an ordinary one, but not before.
        let mut same = picks[..i].iter().filter(|earlier| earlier.3 == pick.3);
        let is_free = match wish_here.is_admin {
            true => same.all(|earlier| earlier.0 != pick.0),
            false => !device.is_used && same.next().is_none(),
        };
        is_free && wish_here.kind.is_none_or(|kind| kind == device.kind) && (wish_here.tolerates || !device.is_tainted)
    });
    let used: i64 = devices.iter().filter(|device| device.is_used).map(|device| device.parts).sum();
    let owned = picks.iter().filter(|pick| !wish(pick).is_admin);
    let consumes = owned.clone().any(|pick| devices[pick.3].parts > 0);
    let taken: i64 = owned.map(|pick| devices[pick.3].parts).sum();
    let buses = asks.iter().enumerate().all(|(claim, ask)| {
        let own: Vec<u8> = picks.iter().filter(|pick| pick.0 == claim).map(|pick| devices[pick.3].bus).collect();
        let pairs = || (0..own.len()).flat_map(|i| (0..i).map(move |j| (i, j)));
        ask.same_bus.is_none_or(|same| pairs().all(|(i, j)| (own[i] == own[j]) == same))
    });
    each && buses && (!consumes || used + taken <= PARTS)
}

/// All ways to choose `count` devices in ascending order, the smallest first.
fn combinations(devices: usize, count: usize, from: usize) -> Vec<Vec<usize>> {
    if count == 0 {
        return vec![Vec::new()];
    }
    let starting = |first: usize| {
        let rest = combinations(devices, count - 1, first + 1).into_iter();
        rest.map(move |rest| [vec![first], rest].concat())
    };
    (from..devices).flat_map(starting).collect()
}

/// The first valid choice in the order of requests, alternatives and devices. `picks` are those for earlier requests.
fn slow(devices: &[Dev], asks: &[Ask], rest: &[(usize, usize)], picks: &[Pick]) -> Option<Vec<Pick>> {
    let Some((&(claim, request), rest)) = rest.split_first() else {
        return is_valid(devices, asks, picks).then(|| picks.to_vec());
    };
    asks[claim].requests[request].iter().enumerate().find_map(|(alternative, wish)| {
        combinations(devices.len(), wish.count, 0).into_iter().find_map(|choice| {
            let more = choice.into_iter().map(|device| (claim, request, alternative, device));
            slow(devices, asks, rest, &picks.iter().copied().chain(more).collect::<Vec<_>>())
        })
    })
}

fn world(devices: &[Dev]) -> World {
    let mut world = World::new();
    let one = |(i, dev): (usize, &Dev)| {
        let mut more = json!({});
        if dev.is_tainted {
            more["taints"] = json!([{ "key": "k", "effect": "NoSchedule" }]);
        }
        if dev.parts > 0 {
            let counters = json!({ "parts": { "value": dev.parts.to_string() } });
            more["consumesCounters"] = json!([{ "counterSet": "s", "counters": counters }]);
        }
        device(&format!("{i}"), &[("kind", &dev.kind.to_string()), ("bus", &dev.bus.to_string())], more)
    };
    let pool = json!({ "name": "p", "generation": 1, "resourceSliceCount": 2 });
    let sets = json!([{ "name": "s", "counters": { "parts": { "value": PARTS.to_string() } } }]);
    world.slice("counters", json!({ "pool": pool, "sharedCounters": sets }), &Value::Null);
    world.slice("devices", json!({ "pool": pool }), &json!(devices.iter().enumerate().map(one).collect::<Vec<_>>()));
    for (i, _) in devices.iter().enumerate().filter(|(_, device)| device.is_used) {
        world.take(&[("p", &i.to_string())]);
    }
    world
}

fn claim_of(ask: &Ask) -> Value {
    let more = |wish: &Wish| {
        let selectors = wish
            .kind
            .map(|kind| json!([{ "cel": { "expression": format!("device.attributes['d'].kind == '{kind}'") } }]));
        let tolerations = if wish.tolerates { json!([{ "operator": "Exists" }]) } else { json!([]) };
        json!({ "count": wish.count, "selectors": selectors, "tolerations": tolerations, "adminAccess": wish.is_admin })
    };
    let one = |(i, choice): (usize, &Choice)| match &choice[..] {
        [wish] => request(&format!("{i}"), "any", more(wish)),
        _ => {
            let alternatives =
                choice.iter().enumerate().map(|(a, wish)| alternative(&format!("{a}"), "any", more(wish)));
            json!({ "name": format!("{i}"), "firstAvailable": alternatives.collect::<Vec<_>>() })
        }
    };
    let requests: Vec<_> = ask.requests.iter().enumerate().map(one).collect();
    let constraint = ask.same_bus.map(|same| if same { "matchAttribute" } else { "distinctAttribute" });
    json!({ "requests": requests, "constraints": constraint.map(|field| json!([{ field: "d/bus" }])) })
}

/// The picks in the notation of [`World::choose`].
fn text(asks: &[Ask], picks: &[Pick]) -> String {
    let of_claim = |claim: usize| {
        let own = picks.iter().filter(|pick| pick.0 == claim);
        let one = |(claim, request, alternative, device): &Pick| match asks[*claim].requests[*request].len() {
            1 => format!("{request}=p/{device}"),
            _ => format!("{request}/{alternative}=p/{device}"),
        };
        own.map(one).collect::<Vec<_>>().join(" ")
    };
    (0..asks.len()).map(of_claim).collect::<Vec<_>>().join(" | ")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(250))]

    #[test]
    fn nothing_better_is_missed(devices in devices(), asks in asks()) {
        let claims: Vec<_> = asks.iter().map(claim_of).collect();
        let all: Vec<_> = asks.iter().enumerate().flat_map(|(c, ask)| (0..ask.requests.len()).map(move |r| (c, r))).collect();
        let expected = slow(&devices, &asks, &all, &[]).map(|picks| text(&asks, &picks));
        let found = world(&devices).choose(&claims);
        prop_assert_eq!(found, expected.ok_or_else(|| "cannot allocate all claims".to_owned()));
    }
}
