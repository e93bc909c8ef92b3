//! All roles and bindings of a cluster in memory, indexed by subject. A check costs a few hash map lookups.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use apimachinery::UserInfo;
use apimachinery::labels::LabelSelector;
use apimachinery::meta::ObjectExt;
use parking_lot::RwLock;
use serde_json::{Map, Value};

use super::index::IndexedRules;
use super::rule::RbacRule;
use super::subject::{RbacSubject, subjects};
use crate::RequestAttributes;
use crate::authz::{Authorizer, Decision};

/// The RBAC authorizer. A watch passes in every change of a Role, ClusterRole, RoleBinding or ClusterRoleBinding.
#[derive(Default)]
pub struct RbacAuthorizer(RwLock<RbacState>);

#[derive(Default)]
struct RbacState {
    cluster_roles: HashMap<String, ClusterRole>,
    /// Namespace to name to rules.
    roles: HashMap<String, HashMap<String, Arc<IndexedRules>>>,
    /// Namespace (`""` for ClusterRoleBindings) to the grants in it.
    scopes: HashMap<String, NamespaceGrants>,
}

struct ClusterRole {
    own: Vec<RbacRule>,
    labels: Option<Map<String, Value>>,
    /// `aggregationRule.clusterRoleSelectors`: the role has the rules of all selected roles.
    selectors: Vec<LabelSelector>,
    effective: Arc<IndexedRules>,
}

impl ClusterRole {
    fn selects(&self, other: &Self) -> bool {
        self.selectors.iter().any(|selector| selector.matches_map(other.labels.as_ref()))
    }
}

/// The grants of all bindings in one namespace, or of all ClusterRoleBindings.
#[derive(Default)]
struct NamespaceGrants {
    /// Binding to its subjects, needed to revoke its grants.
    bindings: HashMap<String, Vec<RbacSubject>>,
    users: HashMap<String, Vec<RoleGrant>>,
    groups: HashMap<String, Vec<RoleGrant>>,
}

/// One subject of a binding.
#[derive(Clone)]
struct RoleGrant {
    binding: Arc<str>,
    cluster_role: bool,
    role: Arc<str>,
    reason: Arc<str>,
}

/// All permissions of a user that RBAC knows of.
#[derive(Clone, Debug, Default)]
pub struct RulesForUser {
    pub rules: Vec<RbacRule>,
    /// The same rules in the form of a SelfSubjectRulesReview.
    pub resource_rules: Vec<Value>,
    pub non_resource_rules: Vec<Value>,
    /// Bindings whose roles do not exist.
    pub errors: Vec<String>,
}

impl RbacAuthorizer {
    /// Replaces everything with `objects`: ClusterRoles, Roles, ClusterRoleBindings and RoleBindings in any order.
    pub fn replace(&self, objects: impl IntoIterator<Item = Value>) {
        let mut state = RbacState::default();
        objects.into_iter().for_each(|object| state.put(&object));
        state.aggregate(state.aggregating().map(|(name, _)| name.clone()).collect());
        *self.0.write() = state;
    }

    /// Adds or updates an object; other kinds are ignored.
    pub fn upsert(&self, object: &Value) {
        let mut state = self.0.write();
        if object.kind() != "ClusterRole" {
            return state.put(object);
        }
        let before = state.cluster_roles.remove(object.name());
        state.put(object);
        state.follow_change(object.name(), before);
    }

    /// Removes an object.
    pub fn delete(&self, object: &Value) {
        let namespace = object.namespace();
        let name = object.name();
        let mut state = self.0.write();
        match object.kind() {
            "ClusterRole" => {
                let before = state.cluster_roles.remove(name);
                state.follow_change(name, before);
            }
            "Role" => {
                if let Some(roles) = state.roles.get_mut(namespace) {
                    roles.remove(name);
                }
            }
            "ClusterRoleBinding" => state.unbind("", name),
            "RoleBinding" => state.unbind(namespace, name),
            _ => {}
        }
    }

    /// The permissions of `user` in `namespace`, including cluster-wide ones.
    pub fn rules_for(&self, user: &UserInfo, namespace: &str) -> RulesForUser {
        let state = self.0.read();
        let mut found = RulesForUser::default();
        state.visit(user, namespace, |scope, grant| {
            match state.rules_of(scope, grant) {
                Ok(rules) => found.rules.extend_from_slice(rules.rules()),
                Err(why) => found.errors.push(why),
            }
            false
        });
        for rule in &found.rules {
            let list = if rule.non_resource_urls.is_empty() {
                &mut found.resource_rules
            } else {
                &mut found.non_resource_rules
            };
            list.push(rule.to_value());
        }
        found
    }

    /// The rules that a `roleRef` refers to; `namespace` is that of the binding.
    pub fn rules_of_role(&self, kind: &str, name: &str, namespace: &str) -> Option<Vec<RbacRule>> {
        let state = self.0.read();
        let rules = match kind {
            "ClusterRole" => &state.cluster_roles.get(name)?.effective,
            "Role" => state.roles.get(namespace)?.get(name)?,
            _ => return None,
        };
        Some(rules.rules().to_vec())
    }
}

impl Authorizer for RbacAuthorizer {
    fn authorize(&self, attributes: &RequestAttributes<'_>) -> Decision {
        let state = self.0.read();
        let mut errors: Vec<String> = Vec::new();
        let mut allowed = None;
        state.visit(attributes.user, attributes.namespace, |scope, grant| match state.rules_of(scope, grant) {
            Ok(rules) if rules.allows(attributes) => {
                allowed = Some(grant.reason.clone());
                true
            }
            Ok(_) => false,
            Err(why) => {
                if !errors.contains(&why) {
                    errors.push(why);
                }
                false
            }
        });
        match (allowed, errors.as_slice()) {
            (Some(reason), _) => Decision::Allow(reason),
            (None, []) => Decision::none(),
            (None, [one]) => Decision::NoOpinion(format!("RBAC: {one}")),
            (None, many) => Decision::NoOpinion(format!("RBAC: [{}]", many.join(", "))),
        }
    }
}

impl RbacState {
    fn put(&mut self, object: &Value) {
        let namespace = object.namespace();
        let name = object.name();
        match object.kind() {
            "ClusterRole" => {
                let own = RbacRule::list(object);
                let selectors = object.array_at("aggregationRule/clusterRoleSelectors").iter();
                // An invalid selector selects nothing.
                let selectors = selectors.filter_map(|s| LabelSelector::from_value(Some(s)).ok()).collect();
                let effective = Arc::new(IndexedRules::new(own.clone()));
                let role = ClusterRole { own, labels: object.labels().cloned(), selectors, effective };
                self.cluster_roles.insert(name.to_owned(), role);
            }
            "Role" => {
                let rules = Arc::new(IndexedRules::new(RbacRule::list(object)));
                self.roles.entry(namespace.to_owned()).or_default().insert(name.to_owned(), rules);
            }
            "ClusterRoleBinding" => self.bind("", object),
            "RoleBinding" => self.bind(namespace, object),
            _ => {}
        }
    }

    fn bind(&mut self, namespace: &str, binding: &Value) {
        let name = binding.name();
        self.unbind(namespace, name);
        let kind = binding.str_at("roleRef/kind");
        let role = binding.str_at("roleRef/name");
        let described = if namespace.is_empty() {
            format!("ClusterRoleBinding {name:?} of {kind} {role:?}")
        } else {
            format!("RoleBinding {:?} of {kind} {role:?}", format!("{name}/{namespace}"))
        };
        let binding_name = Arc::<str>::from(name);
        let role = Arc::<str>::from(role);
        let scope = self.scopes.entry(namespace.to_owned()).or_default();
        let mut bound = Vec::new();
        for (subject, text) in subjects(binding, namespace) {
            let grant = RoleGrant {
                binding: binding_name.clone(),
                cluster_role: kind == "ClusterRole",
                role: role.clone(),
                reason: format!("RBAC: allowed by {described} to {text}").into(),
            };
            let grants = match &subject {
                RbacSubject::User(user) => scope.users.entry(user.clone()),
                RbacSubject::Group(group) => scope.groups.entry(group.clone()),
            };
            grants.or_default().push(grant);
            bound.push(subject);
        }
        scope.bindings.insert(name.to_owned(), bound);
    }

    fn unbind(&mut self, namespace: &str, name: &str) {
        let Some(scope) = self.scopes.get_mut(namespace) else { return };
        for subject in scope.bindings.remove(name).into_iter().flatten() {
            let (map, key) = match &subject {
                RbacSubject::User(user) => (&mut scope.users, user),
                RbacSubject::Group(group) => (&mut scope.groups, group),
            };
            if let Some(grants) = map.get_mut(key) {
                grants.retain(|grant| &*grant.binding != name);
                if grants.is_empty() {
                    map.remove(key);
                }
            }
        }
        if scope.bindings.is_empty() {
            self.scopes.remove(namespace);
        }
    }

    /// Passes every grant of `user`, first cluster-wide and then in `namespace`, to `done` until that returns true.
    fn visit<'s>(&'s self, user: &UserInfo, namespace: &'s str, mut done: impl FnMut(&'s str, &'s RoleGrant) -> bool) {
        let cluster = self.scopes.get("").map(|scope| ("", scope));
        let own = if namespace.is_empty() { None } else { self.scopes.get(namespace).map(|s| (namespace, s)) };
        for (name, scope) in cluster.into_iter().chain(own) {
            let users = scope.users.get(&user.name).into_iter();
            let groups = user.groups.iter().filter_map(|group| scope.groups.get(group));
            for grant in users.chain(groups).flatten() {
                if done(name, grant) {
                    return;
                }
            }
        }
    }

    fn rules_of(&self, scope: &str, grant: &RoleGrant) -> Result<&IndexedRules, String> {
        let (found, kind) = if grant.cluster_role {
            (self.cluster_roles.get(&*grant.role).map(|role| &role.effective), "clusterrole")
        } else {
            (self.roles.get(scope).and_then(|roles| roles.get(&*grant.role)), "role")
        };
        found
            .map(|rules| &**rules)
            .ok_or_else(|| format!("{kind}.rbac.authorization.k8s.io {:?} not found", &*grant.role))
    }

    fn aggregating(&self) -> impl Iterator<Item = (&String, &ClusterRole)> {
        self.cluster_roles.iter().filter(|(_, role)| !role.selectors.is_empty())
    }

    /// Recomputes the roles that include the changed one at any level, or did.
    fn follow_change(&mut self, name: &str, before: Option<ClusterRole>) {
        if let Some((now, before)) = self.cluster_roles.get_mut(name).zip(before.as_ref())
            && !now.selectors.is_empty()
            && (&now.selectors, &now.labels) == (&before.selectors, &before.labels)
        {
            now.effective = before.effective.clone();
            return;
        }

        let now = self.cluster_roles.get(name);
        let mut due = HashSet::from_iter(now.filter(|role| !role.selectors.is_empty()).map(|_| name.to_owned()));
        let mut changed = Vec::from_iter(before.iter().chain(now));
        while let Some(role) = changed.pop() {
            let including =
                self.aggregating().filter(|(name, other)| other.selects(role) && due.insert((*name).clone()));
            changed.extend(including.map(|(_, other)| other));
        }
        self.aggregate(due);
    }

    /// Recomputes the rules of aggregating roles. Their stored rules are ignored, because a controller writes them later.
    fn aggregate(&mut self, names: HashSet<String>) {
        for name in names {
            let mut rules = Vec::new();
            self.collect(&name, &mut HashSet::new(), &mut rules);
            let mut seen = HashSet::new();
            let rules = rules.into_iter().filter(|rule| seen.insert(*rule)).cloned().collect();
            if let Some(role) = self.cluster_roles.get_mut(&name) {
                role.effective = Arc::new(IndexedRules::new(rules));
            }
        }
    }

    /// Selected roles may aggregate others themselves: `admin` includes `edit`, which includes `view`.
    fn collect<'s>(&'s self, name: &'s str, seen: &mut HashSet<&'s str>, rules: &mut Vec<&'s RbacRule>) {
        let Some(role) = self.cluster_roles.get(name).filter(|_| seen.insert(name)) else { return };
        if role.selectors.is_empty() {
            return rules.extend(role.own.iter());
        }
        let mut names: Vec<&String> =
            self.cluster_roles.iter().filter(|(_, other)| role.selects(other)).map(|(name, _)| name).collect();
        names.sort();
        names.into_iter().for_each(|other| self.collect(other, seen, rules));
    }
}

#[cfg(test)]
#[path = "policy_tests.rs"]
mod tests;
