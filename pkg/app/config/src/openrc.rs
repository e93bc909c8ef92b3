//! The script that `install.sh` writes for OpenRC. Somebody's own script could say anything, so it is not read.

use std::path::PathBuf;

use anyhow::Context as _;

use crate::environment_file::EnvironmentFormat;
use crate::files::ReadFiles;
use crate::invocation::{ServiceInvocation, arguments_in};

pub const DIRECTORY: &str = "/etc/init.d";
const TEMPLATE: &str = include_str!("../../../../hack/service/coracle.openrc");
const MARK: &str = "# Written by Coracle's install.sh.";

pub fn is_ours(script: &str) -> bool {
    script.lines().any(|line| line.starts_with(MARK))
}

/// OpenRC hands `program` and `arguments` to a shell, so they have quotation marks of their own.
pub fn script(program: &str, arguments: &str) -> String {
    let assignment = |name: &str, value: &str| format!("\n{name}='{}'\n", value.replace('\'', r"'\''"));
    let text = TEMPLATE.replacen("\ncommand_args=\n", &assignment("command_args", arguments), 1);
    text.replacen("\ncommand=\n", &assignment("command", program), 1)
}

/// The program and its arguments, as that shell gets them.
pub fn command_line(script: &str) -> Option<String> {
    let value = |start| Some(shlex::split(script.lines().find_map(|line| line.strip_prefix(start))?)?.concat());
    Some(format!("{} {}", value("command=")?, value("command_args=")?))
}

/// `None` if the machine has no such service.
pub(crate) fn invocation(read: ReadFiles<'_>, name: &str) -> anyhow::Result<Option<ServiceInvocation>> {
    let text = |path: PathBuf| {
        let file = read(std::slice::from_ref(&path))?.into_iter().find(|(file, _)| *file == path);
        anyhow::Ok(file.map(|(_, bytes)| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default())
    };
    let source = format!("{DIRECTORY}/{name}");
    let script = text(source.clone().into())?;
    if !is_ours(&script) {
        return Ok(None);
    }

    let arguments = command_line(&script).and_then(|line| arguments_in(&shlex::split(&line)?));
    let arguments = arguments.with_context(|| format!("{source} runs neither `coracle server` nor `coracle agent`"))?;
    let variables = text(format!("/etc/coracle/{name}.env").into())?;
    let environment = EnvironmentFormat::OpenRc.variables(&variables).collect();
    Ok(Some(ServiceInvocation { source, arguments, environment, directory: "/".into() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::pretend;

    #[test]
    fn our_script_is_read_and_another_is_not() {
        let ours = script("/opt/bin/coracle", r#"agent "--node-label=a 'b' \$c""#);
        let read = pretend(&[
            ("/etc/init.d/coracle-agent", &ours),
            ("/etc/coracle/coracle-agent.env", "CORACLE_TOKEN=a=$b\n"),
            ("/etc/init.d/coracle", "#!/sbin/openrc-run\ncommand=$PROGRAM\n"),
        ]);

        let found = invocation(&read, "coracle-agent").unwrap().unwrap();
        assert_eq!(found.arguments, ["agent", "--node-label=a 'b' $c"]);
        assert_eq!(found.environment["CORACLE_TOKEN"], "a=$b");
        assert_eq!(invocation(&read, "coracle").unwrap(), None);
    }
}
