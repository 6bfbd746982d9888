const assert = require('node:assert/strict');
const { after, before, test } = require('node:test');
const { Kafka, logLevel } = require('kafkajs');
const { startOttla } = require('./ottla');

let ottla;
before(async () => {
  ottla = await startOttla({ topics: ['orders:3'], 'auto.create.topics.enable': false });
});
after(() => ottla?.stop());

test('a group consumes what was produced', { timeout: 30_000 }, async (t) => {
  const kafka = new Kafka({ brokers: [ottla.bootstrapServers], logLevel: logLevel.NOTHING });
  const producer = kafka.producer();
  const consumer = kafka.consumer({ groupId: 'billing', maxWaitTimeInMs: 100 });
  t.after(() => Promise.all([producer.disconnect(), consumer.disconnect()]));

  await producer.connect();
  await producer.send({ topic: 'orders', messages: [{ value: 'hello' }] });

  await consumer.connect();
  await consumer.subscribe({ topic: 'orders', fromBeginning: true });
  const received = await new Promise((resolve, reject) => {
    consumer.run({ eachMessage: async ({ message }) => resolve(message) }).catch(reject);
  });
  assert.equal(received.value.toString(), 'hello');
});
