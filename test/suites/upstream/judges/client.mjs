// Creates, watches, patches and enters a pod with Kubernetes' JavaScript client.
import assert from 'node:assert/strict';
import { PassThrough } from 'node:stream';
import { CoreV1Api, Exec, KubeConfig, makeInformer } from '@kubernetes/client-node';

const config = new KubeConfig();
config.loadFromDefault();
const core = config.makeApiClient(CoreV1Api);
const [namespace, name] = ['default', 'javascript'];

const informer = makeInformer(config, `/api/v1/namespaces/${namespace}/pods`, () => core.listNamespacedPod({ namespace }));
const running = new Promise((done) => informer.on('change', (pod) => pod.metadata.name === name && pod.status.phase === 'Running' && done()));
await informer.start();
const container = { name: 'main', image: 'coracle.invalid/busybox:test', command: ['sleep', '600'] };
await core.createNamespacedPod({ namespace, body: { metadata: { name, labels: { first: '1' } }, spec: { containers: [container] } } });
await running;
console.log('an informer in JavaScript sees its pod run');

const patched = await core.patchNamespacedPod({ namespace, name, body: [{ op: 'replace', path: '/metadata/labels/absent', value: '2' }] });
assert.equal(patched.metadata.labels.absent, '2');

const [input, output] = [new PassThrough(), new PassThrough()];
const status = await new Promise((done, fail) => {
  const script = ['sh', '-c', 'wc -c; exit 3'];
  new Exec(config).exec(namespace, name, 'main', script, output, null, input, false, done).then(() => input.end('x'.repeat(300000)), fail);
});
assert.equal(String(output.read()).trim(), '300000');
assert.equal(status.details.causes[0].message, '3');
console.log('exec returns the output and the exit code after the end of its input');
process.exit(0);
