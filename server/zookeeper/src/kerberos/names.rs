//! ZooKeeper's rules for turning a Kerberos principal into an id of the scheme `sasl`.

use std::str::FromStr;

use regex_lite::Regex;

/// The translation of principals into ids. By default the id is the principal.
#[derive(Clone, Default, Debug)]
pub struct ShortNames {
    /// The rules for the first part of the id, like `zookeeper.security.auth_to_local`.
    pub rules: NameRules,
    /// Whether the id omits the host, like `kerberos.removeHostFromPrincipal`.
    pub removes_host: bool,
    /// Whether the id omits the realm, like `kerberos.removeRealmFromPrincipal`.
    pub removes_realm: bool,
}

/// A list of rules `DEFAULT` or `RULE:[COUNT:FORMAT](FILTER)s/PATTERN/REPLACEMENT/g`, of which the
/// first that applies decides. The filter, the substitution and its `g` are optional.
#[derive(Clone, Debug)]
pub struct NameRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    /// The first component of a principal in the default realm.
    Default,
    Custom {
        /// The number of components that the principal must have, without its realm.
        components: usize,
        /// The text of the name, in which `$0` is the realm and `$1` the first component.
        format: String,
        filter: Option<Regex>,
        substitution: Option<Substitution>,
    },
}

#[derive(Clone, Debug)]
struct Substitution {
    pattern: Regex,
    /// The replacement, in the syntax of `regex_lite`.
    replacement: String,
    is_global: bool,
}

impl Default for NameRules {
    fn default() -> NameRules {
        NameRules(vec![Rule::Default])
    }
}

impl FromStr for NameRules {
    type Err = String;

    fn from_str(text: &str) -> Result<NameRules, String> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (rule, after) = Rule::parse(rest).ok_or_else(|| {
                format!("expected DEFAULT or RULE:[N:FORMAT](FILTER)s/FROM/TO/g at {rest:?}")
            })?;
            rules.push(rule);
            rest = after.trim_start();
        }
        Ok(NameRules(rules))
    }
}

impl Rule {
    /// Parses the first rule in `text`, and returns it with the rest of the text.
    fn parse(text: &str) -> Option<(Rule, &str)> {
        if let Some(rest) = text.strip_prefix("DEFAULT") {
            return Some((Rule::Default, rest));
        }
        let (components, rest) = text.strip_prefix("RULE:[")?.split_once(':')?;
        let components = components.parse().ok()?;
        let (format, mut rest) = rest.split_once(']')?;
        // A parameter that the principal cannot have is refused now, and not at a login.
        expand(format, &vec![""; usize::min(components, 2) + 1])?;
        let mut filter = None;
        if let Some(opened) = rest.strip_prefix('(') {
            let pattern;
            (pattern, rest) = opened.split_once(')')?;
            filter = Some(Regex::new(&format!("^(?:{pattern})$")).ok()?);
        }
        let mut substitution = None;
        if let Some(opened) = rest.strip_prefix("s/") {
            let (pattern, after) = opened.split_once('/')?;
            let (replacement, after) = after.split_once('/')?;
            let pattern = Regex::new(pattern).ok()?;
            let replacement = translate_replacement(replacement, pattern.captures_len())?;
            let is_global = after.starts_with('g');
            substitution = Some(Substitution { pattern, replacement, is_global });
            rest = &after[usize::from(is_global)..];
        }
        Some((Rule::Custom { components, format: format.to_owned(), filter, substitution }, rest))
    }

    /// Returns the short name for the realm and the components in `parameters`, if the rule
    /// applies.
    fn apply(&self, parameters: &[&str], default_realm: &str) -> Option<String> {
        let Rule::Custom { components, format, filter, substitution } = self else {
            return (parameters[0] == default_realm).then(|| parameters[1].to_owned());
        };
        let name = expand(format, parameters).filter(|_| *components == parameters.len() - 1)?;
        if filter.as_ref().is_some_and(|filter| !filter.is_match(&name)) {
            return None;
        }
        let Some(Substitution { pattern, replacement, is_global }) = substitution else {
            return Some(name);
        };
        Some(pattern.replacen(&name, usize::from(!is_global), &**replacement).into_owned())
    }
}

/// Replaces each `$N` in `format` with that parameter. Returns `None` if there is no such one.
fn expand(format: &str, parameters: &[&str]) -> Option<String> {
    let mut parts = format.split('$');
    let mut name = parts.next()?.to_owned();
    for part in parts {
        let rest = part.trim_start_matches(|it: char| it.is_ascii_digit());
        name.push_str(parameters.get(part[..part.len() - rest.len()].parse::<usize>().ok()?)?);
        name.push_str(rest);
    }
    Some(name)
}

/// Translates a replacement of Java, in which `$1a` is a group and a letter, and a backslash
/// escapes. Returns `None` unless each group is a digit below `groups`.
fn translate_replacement(java: &str, groups: usize) -> Option<String> {
    let mut translated = String::new();
    let mut characters = java.chars();
    while let Some(character) = characters.next() {
        if character == '$' {
            let group = characters.next()?.to_digit(10).filter(|&it| (it as usize) < groups)?;
            translated.extend(['$', '{', char::from_digit(group, 10)?, '}']);
            continue;
        }
        let literal = if character == '\\' { characters.next()? } else { character };
        translated.extend((literal == '$').then_some('$'));
        translated.push(literal);
    }
    Some(translated)
}

impl ShortNames {
    /// Returns the id of `principal`, which has a realm; `None` if it has more than two components,
    /// or an escaped character that would make it look like another principal.
    pub(super) fn id_of(&self, principal: &str, default_realm: &str) -> Option<String> {
        let (name, realm) = principal.split_once('@').filter(|_| !principal.contains('\\'))?;
        let parameters: Vec<&str> = std::iter::once(realm).chain(name.split('/')).collect();
        if parameters.len() > 3 {
            return None;
        }
        let short = self.rules.0.iter().find_map(|rule| rule.apply(&parameters, default_realm));
        // Without a short name, a principal of another realm must not pass for one of this realm.
        let Some(mut id) = short.filter(|short| !short.contains(['/', '@'])) else {
            return Some(principal.to_owned());
        };
        if let Some(host) = parameters.get(2).filter(|_| !self.removes_host) {
            id = format!("{id}/{host}");
        }
        Some(if self.removes_realm { id } else { format!("{id}@{realm}") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(rules: &str, removes: bool, principal: &str) -> Option<String> {
        let rules = rules.parse().expect("valid rules");
        ShortNames { rules, removes_host: removes, removes_realm: removes }.id_of(principal, "A")
    }

    #[test]
    fn the_first_rule_that_applies_gives_the_first_part() {
        let rules = r"RULE:[2:$1@$0](hdfs@B)s/(h)dfs@.*/$1x\$/ RULE:[1:$1]s/n/m/g DEFAULT";
        for (principal, whole, short) in [
            ("hdfs/n1@B", "hx$/n1@B", "hx$"),
            ("hdfs/n1@A", "hdfs/n1@A", "hdfs"),
            ("ann@B", "amm@B", "amm"),
            ("xhdfs/n1@B", "xhdfs/n1@B", "xhdfs/n1@B"),
        ] {
            assert_eq!(id(rules, false, principal).as_deref(), Some(whole));
            assert_eq!(id(rules, true, principal).as_deref(), Some(short));
        }
    }

    #[test]
    fn a_principal_never_gets_the_id_of_another() {
        assert_eq!(id("DEFAULT", true, "super@B").as_deref(), Some("super@B"));
        assert_eq!(id("RULE:[1:$1@$0]", true, "super@B").as_deref(), Some("super@B"));
        assert_eq!(id("DEFAULT", true, r"super\@A@B"), None);
        assert_eq!(id("DEFAULT", true, "super/a/b@A"), None);
    }

    #[test]
    fn a_rule_with_another_meaning_than_in_java_is_refused() {
        for rules in ["RULE:[1:$2]", "RULE:[1:$1]s/a/$1/", "RULE:[1:$1]s/a/b/L", "RULE:[1:$1]([)"] {
            assert!(rules.parse::<NameRules>().is_err(), "{rules}");
        }
    }
}
