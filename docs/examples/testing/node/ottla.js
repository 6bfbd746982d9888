const { spawn } = require('node:child_process');
const { once } = require('node:events');
const { createInterface } = require('node:readline');

/**
 * Starts a broker with settings, and with `topics` such as 'audit' or 'orders:3', which has three partitions.
 * Resolves to its bootstrap servers and a function that stops it.
 */
async function startOttla({ topics = [], ...settings } = {}) {
  const overrides = Object.entries(settings).flatMap(([key, value]) => ['--set', `${key}=${value}`]);
  const args = ['start', '--for-tests', '--ready-json', '--exit-with-parent', ...overrides];
  args.push(...topics.map((topic) => `--topic=${topic}`));
  const child = spawn(process.env.OTTLA_BIN || 'ottla', args);
  await once(child, 'spawn');
  const closed = once(child, 'close');
  let log = '';
  child.stderr.setEncoding('utf8').on('data', (text) => (log += text));

  // The broker stops when its standard input closes, which also happens if this process is killed.
  async function stop() {
    child.stdin.destroy();
    await closed;
  }

  const timeout = setTimeout(stop, 30_000);
  const { value: line } = await createInterface({ input: child.stdout })[Symbol.asyncIterator]().next();
  clearTimeout(timeout);
  if (line === undefined) {
    await closed;
    throw new Error(`ottla did not start:\n${log}`);
  }
  return { bootstrapServers: JSON.parse(line).bootstrap_servers, stop };
}

module.exports = { startOttla };
