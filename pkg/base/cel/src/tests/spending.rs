//! Costs of evaluation, and its limits.

use std::time::{Duration, Instant};

use serde_json::json;

use crate::kubernetes::{AdmissionVariables, schema};
use crate::{AccessDecision, AccessRequest, Authorizer, CostBudget, EvalError, Type, Value, Variables};

struct Nobody;

impl Authorizer for Nobody {
    fn authorize(&self, _: &AccessRequest) -> AccessDecision {
        AccessDecision::default()
    }
}

fn cost(text: &str) -> u64 {
    let environment = AdmissionVariables { authorizer: true, ..AdmissionVariables::default() }.environment();
    let program = environment.program(text, &[]).unwrap_or_else(|why| panic!("{text}: {why}"));
    let object = json!({
        "text": "x".repeat(500), "short": "abc", "one": 1, "list": [1, 2, 3], "map": { "key": 1 }, "none": [],
        "names": ["aa", "bb", "cc", "d", "e", "f", "g", "h", "i", "j"]
    });
    let access = AccessRequest::default();
    let variables = Variables::new().with("object", &object).with_authorizer(&Nobody, &access);
    let mut budget = CostBudget::new(CostBudget::REQUEST_MAX);
    program.run(&variables, &mut budget).unwrap_or_else(|failure| panic!("{text}: {failure}"));
    CostBudget::REQUEST_MAX - budget.left()
}

/// The figures are those of upstream's own tests, where constants are built for each evaluation; the API server builds
/// them once.
#[test]
fn evaluation_costs_what_it_costs_upstream() {
    for (text, want) in [
        ("'Hello World!'", 0),
        ("object", 1),
        ("object.map", 2),
        ("object['map']", 2),
        ("object['ma' + 'p']", 3),
        ("object.list[3 - 3]", 4),
        ("has(object.map)", 1),
        ("has(object.map.key)", 2),
        ("[1, 2, 3]", 0),
        ("{'a': 1}", 0),
        ("[object.one, 2]", 12),
        ("{'a': object.one}", 32),
        ("object.none.all(x, true)", 3),
        ("object.list.all(x, true)", 12),
        ("object.map.all(k, object.map[k] > 3)", 10),
        ("(object.one > 2 ? object.map : object.list).all(y, true)", 14),
        ("object.text.matches('[0-9]')", 104),
        ("'123'.matches('[0-9]')", 2),
        ("false || false || object.one == 1", 3),
        ("1 < 2 && 2 >= 1", 2),
        ("2 in [1, 2, 3]", 0),
        ("2 in object.list", 5),
        ("true ? 1 : 2", 0),
        ("false ? false : 1 > 3", 1),
        ("'12345678901234567890' == '123456789012345678901234567890'", 2),
        ("bytes(object.text)", 52),
        ("string(bytes(object.text))", 102),
        ("string(object.one)", 3),
        ("object.text.contains(object.text)", 2504),
        ("object.short.startsWith(object.text)", 5),
        ("size(object.short)", 3),
        ("(object.list + object.none).all(x, true)", 15),
        ("'abcdefg'.contains(object.short + 'val2222222')", 6),
        ("object.list.sum()", 5),
        ("object.list.map(x, x)", 42),
        ("object.list.filter(x, x > 1)", 35),
        ("'ABCDEFGHIJ abcdefghij'.lowerAscii() == 'abcdefghij ABCDEFGHIJ'.lowerAscii()", 9),
        ("'abc 123 def 123'.replace('123', '456')", 3),
        ("'abc 123 def 123'.split(' ', 1)", 3),
        ("'abc 123 def 123'.substring(5, 8)", 2),
        ("object.names.join(' ')", 7),
        ("object.names.join()", 5),
        ("'abc 123 def 123'.findAll('123', 1)", 2),
        ("url('https:://kubernetes.io/').getHost()", 4),
        ("ip('2001:db8:3333:4444:5555:6666:7777:8888').family()", 5),
        ("ip.isCanonical('2001:db8::abcd')", 3),
        ("cidr('192.168.0.0/16').containsCIDR(cidr('192.0.0.0/30'))", 7),
        ("cidr('192.168.0.0/16').containsCIDR('192.0.0.0/30')", 7),
        ("cidr('2001:db8::/32').containsIP('2001:db8:3333:4444:5555:6666:7777:8888')", 7),
        ("quantity('50k').add(20).sub(quantity('100k')).asInteger() > 0", 6),
        ("quantity('200M') == quantity('200M')", 3),
        ("sets.contains([1, 2, 3, 4], [2, 3])", 9),
        ("sets.equivalent([1, 2, 3], [3, 2, 1])", 19),
        ("authorizer.path('/healthz').check('get').allowed()", 350_003),
        ("authorizer.group('apps').resource('deployments').subresource('status').namespace('test').name('backend')", 6),
    ] {
        assert_eq!(cost(text), want, "{text}");
    }
}

fn run(text: &str, data: &serde_json::Value, budget: &mut CostBudget) -> Result<(), EvalError> {
    let program = schema().program(text, &[]).unwrap_or_else(|why| panic!("{text}: {why}"));
    program.run(&Variables::new().with("self", data), budget).map(drop)
}

#[test]
fn budgets_are_shared_and_each_evaluation_has_a_limit() {
    let data = json!((0..20_000).collect::<Vec<_>>());
    let loops = "self.all(x, x >= 0)";
    let mut budget = CostBudget::new(300_000);
    assert_eq!(run(loops, &data, &mut budget), Ok(()));
    assert_eq!(budget.left(), 300_000 - 100_002);
    assert_eq!(run(loops, &data, &mut budget), Ok(()));
    assert_eq!(run(loops, &data, &mut budget), Err(EvalError::OutOfBudget));
    assert_eq!((budget.left(), run("true", &data, &mut budget)), (0, Ok(())));
    let mut budget = CostBudget::new(CostBudget::REQUEST_MAX);
    let failure = run("self.all(x, self.all(y, true)) || true", &data, &mut budget).expect_err("a limit");
    assert_eq!(failure.to_string(), "operation cancelled: actual cost limit exceeded");
    assert!((CostBudget::REQUEST_MAX - budget.left()).abs_diff(CostBudget::CALL_MAX) < 10);
}

/// No expression takes this long, however slow the machine. All take less than a second on a typical one.
const LONG: Duration = Duration::from_secs(60);

fn ends(text: &str) {
    let data = json!({
        "list": (0..500).collect::<Vec<_>>(), "text": "a".repeat(100_000), "texts": vec!["b".repeat(1_000); 100]
    });
    let start = Instant::now();
    let program = schema().program(text, &[]).unwrap_or_else(|why| panic!("{text:.200}: {why:.500}"));
    let mut budget = CostBudget::new(CostBudget::REQUEST_MAX);
    let variables = Variables::new().with("self", &data);
    if let Ok(value) = program.run(&variables, &mut budget) {
        drop(value.to_json());
    }
    assert!(start.elapsed() < LONG, "{:?} for {text:.200}", start.elapsed());
}

/// `count` names for values that are each built from the previous one.
fn doubled(first: &str, next: fn(usize) -> String, last: &str, count: usize) -> String {
    let binds: String = (0..count).map(|i| format!("cel.bind(a{}, {}, ", i + 1, next(i))).collect();
    format!("cel.bind(a0, {first}, {binds}{}{}", last.replace("LAST", &format!("a{count}")), ")".repeat(count + 1))
}

#[test]
fn runaway_expressions_end() {
    for text in [
        "self.list.map(x, self.list.map(y, self.list.map(z, [x, y, z])))",
        "self.list.exists(x, self.list.exists(y, x + y < 0))",
        "lists.range(9223372036854775807)",
        "lists.range(500000).map(x, lists.range(500000))",
        "self.text.replace('', self.text)",
        "self.text.replace('a', self.text).size()",
        "self.texts.map(x, self.texts.join(self.text)).join(self.text)",
        "self.texts[0].split('').map(x, self.texts[0].split('')).size()",
        "self.text.matches('(a*)*(a*)*(a*)*b')",
        "self.texts.all(x, x.matches('(((a{1,10}){1,10}){1,10})'))",
        "lists.range(9).all(x, !'a'.matches('(((\\\\pL{1,10}){1,10}){1,10})' + string(x)) || true)",
        "self.list.map(x, self.list).flatten().distinct().sort()",
        "'%s%s%s'.format([self, self, self]).contains(self.text)",
        "sets.equivalent(self.list, self.list.reverse()) && self.list == self.list.sort()",
    ] {
        ends(text);
    }
}

#[test]
fn what_doubles_ends() {
    ends(&doubled("'a'", |i| format!("a{i} + a{i}"), "LAST.size()", 100));
    ends(&doubled("[1]", |i| format!("a{i} + a{i}"), "LAST.size()", 100));
    ends(&doubled("[1]", |i| format!("[a{i}, a{i}]"), "LAST == LAST", 100));
    ends(&doubled("{'a': 1}", |i| format!("{{'a': a{i}, 'b': a{i}}}"), "'%s'.format([LAST])", 100));
    ends(&doubled("'a'", |i| format!("[a{i}, a{i}].join(a{i})"), "LAST", 100));
}

#[test]
fn deep_expressions_are_evaluated() {
    let levels = 110;
    for (open, inner, close) in [
        ("(1 + ", "1", ")"),
        ("[", "1", "]"),
        ("{'a': ", "1", "}"),
        ("!(true && ", "true", ")"),
        ("(true ? ", "1", " : 2)"),
        ("[1].map(x, ", "x", ")"),
        ("optional.of(", "1", ")"),
    ] {
        ends(&format!("{}{inner}{}", open.repeat(levels), close.repeat(levels)));
    }
    let nested = "[".repeat(200) + &"]".repeat(200);
    ends(&format!("{nested} == {nested}"));
}

/// Each variable refers to the previous one, so their evaluations are nested.
#[test]
fn long_chains_of_variables_are_evaluated() {
    let mut environment = AdmissionVariables { variables: true, ..AdmissionVariables::default() }.environment();
    let count = 3_000;
    let names: Vec<String> = (0..count).map(|i| format!("v{i}")).collect();
    let mut programs = vec![environment.program("1", &[]).expect("a program")];
    for name in &names[..count - 1] {
        environment.add_variable(name, &Type::Int);
        programs.push(environment.program(&format!("variables.{name} + 1"), &[Type::Int]).expect("a program"));
    }
    environment.add_variable(&names[count - 1], &Type::Int);
    let last = environment.program(&format!("variables.v{}", count - 1), &[Type::Int]).expect("a program");
    let variables = names.iter().zip(&programs).fold(Variables::new(), |all, (name, of)| all.with_lazy(name, of));
    let result = last.run(&variables, &mut CostBudget::new(CostBudget::REQUEST_MAX));
    assert!(matches!(result, Ok(Value::Int(value)) if value == count as i64), "{result:?}");
}
