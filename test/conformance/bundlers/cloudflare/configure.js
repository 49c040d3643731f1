// Adds the edge's settings to those of the existing Worker, as docs/guides/own-worker.md describes.

import { randomBytes } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'

const edge = JSON.parse(readFileSync('node_modules/waypost/dist/edge/wrangler.json', 'utf8'))
const config = {
  name: 'existing-worker',
  main: 'worker.js',
  assets: { binding: 'ASSETS', run_worker_first: ['/api/*', '/edge', '/edge/*'] },
  compatibility_date: edge.compatibility_date,
  compatibility_flags: ['nodejs_compat', ...edge.compatibility_flags],
  durable_objects: {
    bindings: [{ name: 'GREETER', class_name: 'Greeter' }, ...edge.durable_objects.bindings],
  },
  exports: { Greeter: { type: 'durable-object', storage: 'sqlite' }, ...edge.exports },
  observability: edge.observability,
  // Without STUN servers, all traffic stays on this machine.
  vars: { ...edge.vars, ICE_SERVERS: '[]' },
}
writeFileSync('wrangler.json', JSON.stringify(config))
writeFileSync('.dev.vars', `PASS_SECRET=${randomBytes(32).toString('base64url')}\n`)
