use super::*;

const UNIT: &str = "etc/systemd/system/k3s.service";
const OLD_CONFIG: &str = "etc/rancher/k3s/config.yaml";

/// A unit as the installer of k3s writes it.
fn unit(name: &str, line: &str) -> String {
    let (role, flags) = line.split_once(' ').unwrap_or((line, ""));
    let flags = String::from_iter(flags.split_whitespace().map(|word| format!("\t'{word}' \\\n")));
    format!(
        "[Service]\nEnvironmentFile=-/etc/default/%N\nEnvironmentFile=-/etc/systemd/system/{name}.service.env\n\
         ExecStart=/usr/local/bin/k3s \\\n    {role} \\\n{flags}\n"
    )
}

/// The new machine has 192.0.2.1 on eth0.
fn moved(files: &[(&str, &str)], is_the_old_one: bool) -> MovedSettings {
    let root = tempfile::tempdir().unwrap();
    for (name, text) in files {
        let path = root.path().join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    let has_address = &|address| address == std::net::IpAddr::from([192, 0, 2, 1]);
    let machine = NewMachine { is_the_old_one, has_address, has_interface: &|name| name == "eth0" };
    let moved = MovedSettings::read(root.path(), "/etc/coracle".as_ref(), &machine).unwrap();
    assert!(!moved.left_out.concat().contains("SECRET"), "{:?}", moved.left_out);
    moved
}

/// The keys as Coracle reads them from the new files.
fn keys(moved: &MovedSettings) -> String {
    let mut files = Vec::from_iter(moved.files.iter().filter(|(name, _)| name.to_string_lossy().starts_with(CONFIG)));
    files.sort();
    let settings = config_sources::merge(files.iter().map(|(name, bytes)| (name, Ok(&bytes[..])))).unwrap();
    Vec::from_iter(settings.keys().map(|key| format!("{key}={}", texts_of(&settings, key).join("+")))).join(" ")
}

fn names(moved: &MovedSettings, part: &str) -> bool {
    moved.left_out.iter().any(|line| line.contains(part))
}

#[test]
fn flags_win_over_files_over_variables_however_they_were_saved() {
    let unit =
        unit("k3s", "server --disable traefik --flannel-backend=wireguard-native -t SECRET --tls-san a --tls-san=b");
    let files = [
        (UNIT, unit.as_str()),
        ("etc/systemd/system/k3s.service.d/proxy.conf", "[Service]\nEnvironment=\"HTTPS_PROXY=http://u:SECRET@p\"\n"),
        (
            "etc/systemd/system/k3s.service.env",
            "K3S_KUBECONFIG_MODE='644'\nK3S_NODE_NAME=\"variable\"\nK3S_TOKEN='SECRET'\nK3S_NEW=SECRET\nK3S_DEBUG=\n",
        ),
        (OLD_CONFIG, "flannel-backend: host-gw\nnode-name: file\ntls-san: [a]\ndatastore-endpoint: mysql://SECRET\n"),
        ("etc/rancher/k3s/config.yaml.d/zzz.YAML", "tls-san+: c\nflannel-backend: none\nprefer-bundled-bin: true\n"),
    ];
    let variants: [fn(&str) -> String; 4] = [
        str::to_owned,
        |text| format!("\u{feff}{text}"),
        |text| text.replace('\n', "\r\n"),
        |text| text.trim_end().to_owned(),
    ];

    for variant in variants {
        let texts = files.map(|(_, text)| variant(text));
        let moved = moved(&Vec::from_iter(files.iter().zip(&texts).map(|((name, _), text)| (*name, &text[..]))), false);
        let expected = "disable=traefik flannel-backend=wireguard-native node-name=file prefer-bundled-bin=true \
                        tls-san=a+c+b write-kubeconfig-mode=644";
        assert_eq!(keys(&moved), expected);
        assert!(moved.files.contains(&("coracle.env".into(), b"HTTPS_PROXY=http://u:SECRET@p\n".into())));

        let named = Vec::from_iter(moved.left_out.iter().filter_map(|line| line.split(':').next()));
        assert_eq!(named, ["datastore-endpoint", "prefer-bundled-bin", "the variable K3S_NEW", "token"]);
    }
}

#[test]
fn every_kind_of_service_is_read() {
    let script = "#!/sbin/openrc-run\n# It's k3s.\ncommand=\"/usr/local/bin/k3s\"\n\
                  command_args=\"agent \\\n\t'--node-label' \\\n\t'a=b' \\\n\n    >>/var/log/k3s.log 2>&1\"\n";
    let packaged = "command_args=\"${K3S_EXEC} ${K3S_OPTS} >>/var/log/k3s.log 2>&1\"\n";
    let replaced = "[Service]\nExecStart=\nExecStart=/opt/k3s agent $MORE\nEnvironment=\"MORE=--config /srv/k.yaml\"\n";
    let (named, server) = (unit("k3s-edge", "agent --node-label a=b"), unit("k3s", "server"));

    for files in [
        &[("etc/systemd/system/k3s-edge.service", &named[..]), ("etc/systemd/system/k3s-edge.service.env", "")][..],
        &[("etc/init.d/k3s-agent", script)],
        &[("etc/init.d/k3s", packaged), ("etc/conf.d/k3s", "K3S_EXEC=agent\nexport K3S_OPTS='--node-label a=b'\n")],
        &[
            ("lib/systemd/system/k3s.service", &server),
            ("etc/systemd/system/k3s.service.env", ""),
            ("etc/systemd/system/k3s.service.d/own.conf", replaced),
            ("srv/k.yaml", "node-label: a=b"),
        ],
    ] {
        let moved = moved(files, false);
        assert_eq!((keys(&moved).as_str(), moved.is_agent, moved.left_out), ("node-label=a=b", true, Vec::new()));
    }
}

#[test]
fn a_service_that_is_not_read_is_named() {
    let (server, agent) = (unit("k3s", "server"), unit("k3s-agent", "agent"));
    let agent = ("etc/systemd/system/k3s-agent.service", &agent[..]);
    let link = ("etc/systemd/system/multi-user.target.wants/k3s-agent.service", "");

    for (files, part) in [
        (&[(OLD_CONFIG, "")][..], "the flags and variables of k3s' service"),
        (&[(UNIT, "ExecStart=/bin/sh -c 'k3s server -t SECRET'")], "does not run `k3s server`"),
        (&[(UNIT, &server)], "the variables in /etc/systemd/system/k3s.service.env"),
        (&[(UNIT, &server), agent], "k3s.service counts instead"),
        (&[(UNIT, &server), agent, link], "k3s-agent.service counts instead"),
    ] {
        assert!(names(&moved(files, false), part), "{part}");
    }
}

#[test]
fn only_addresses_that_fit_come_along() {
    let config = "node-ip: 192.0.2.11\nbind-address: 0.0.0.0\nadvertise-address: 192.0.2.1\nflannel-iface: ens3\n\
                  kubelet-arg:\n- provider-id=old\n- max-pods=9\n";
    let unit = unit("k3s", "agent --node-external-ip 198.51.100.1");
    let files = [(OLD_CONFIG, config), (UNIT, &unit[..])];

    let other = moved(&files, false);
    assert_eq!(keys(&other), "advertise-address=192.0.2.1 bind-address=0.0.0.0 kubelet-arg=max-pods=9");
    for part in ["node-ip 192.0.2.11", "flannel-iface ens3", "provider-id=old", "node-external-ip 198.51.100.1"] {
        assert!(names(&other, part), "{part}");
    }

    let same = moved(&files, true);
    assert!(same.left_out.is_empty() && keys(&same).contains("node-external-ip=198.51.100.1 node-ip=192.0.2.11"));
}

#[test]
fn agents_answer_for_ingresses_if_they_did_on_k3s() {
    for (line, config, is_set) in [
        ("server", "", true),
        ("server --disable local-storage", "", true),
        ("server --disable=metrics-server,servicelb", "", false),
        ("server", "disable: [traefik]", false),
        ("agent", "", false),
    ] {
        let moved = moved(&[(UNIT, &unit("k3s", line)), (OLD_CONFIG, config)], false);
        assert_eq!(keys(&moved).contains("ingress-on-agents=true"), is_set, "{line} {config}");
    }
}

#[test]
fn a_file_keeps_its_comments_and_the_spelling_of_its_values() {
    for (text, expected) in [
        ("# mine\r\ntoken: a\r\nagent-token: b\r\nmode: 0644\r\n", "# mine\r\nagent-token: b\r\nmode: 0644\r\n"),
        ("server: https://old:6443", ""),
        ("token: >\n  long\n# mine\na: b\n", "# mine\na: b\n"),
        ("{token: x, mode: 0644}", "mode: \"0644\"\n"),
    ] {
        assert_eq!(String::from_utf8_lossy(&moved(&[(OLD_CONFIG, text)], false).files[0].1), expected);
    }
}

#[test]
fn files_that_the_settings_name_come_along() {
    let config = "# /etc/rancher/k3s/old.yaml\nkube-apiserver-arg:\n- admission-control-config-file=/etc/rancher/k3s/a.yaml\n\
                  - audit-log-path=/var/lib/rancher/k3s/server/audit.log\n";
    let moved = moved(
        &[
            (OLD_CONFIG, config),
            ("etc/rancher/k3s/a.yaml", "path: /var/lib/rancher/k3s/server/psa.yaml"),
            ("var/lib/rancher/k3s/server/psa.yaml", "kind: PodSecurityConfiguration"),
            ("var/lib/rancher/k3s/server/audit.log", "{}"),
        ],
        true,
    );

    assert!(keys(&moved).contains("config-file=/etc/coracle/from-k3s/a.yaml"), "{}", keys(&moved));
    assert!(moved.files.contains(&("from-k3s/a.yaml".into(), b"path: /etc/coracle/from-k3s/server/psa.yaml".into())));
    assert!(moved.files.iter().any(|(name, _)| name == Path::new("from-k3s/server/psa.yaml")));
    assert!(names(&moved, "audit.log: the settings still name") && !names(&moved, "old.yaml"), "{:?}", moved.left_out);
}

#[test]
fn values_that_mean_this_machine_are_understood() {
    let line = "ExecStart=/usr/local/bin/k3s server --node-name %H --kubelet-arg node-ip=:: --data-dir /mnt/k3s";
    let moved = moved(&[(UNIT, line)], false);
    let host = fs::read_to_string(crate::unit::HOST_NAME).unwrap();
    assert_eq!(keys(&moved), format!("ingress-on-agents=true node-name={}", host.trim()));
    assert!(names(&moved, "node-ip=::") && names(&moved, "the manifests in k3s' data-dir"), "{:?}", moved.left_out);
}
