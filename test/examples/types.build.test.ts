// Type-checks the examples that have a server, as the standalone apps that `npx waypost init`
// creates, against the built package. `npm run typecheck` checks them against the sources.
import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { root } from '../../scripts/paths.ts'
import { ExampleApp } from './example-app.ts'

const servers = ['chat', 'partykit', 'worker', 'workspace']

it.each([
  ['chat', 'tsconfig.json'],
  ...servers.map((example) => [example, 'tsconfig.worker.json']),
])('the %s example compiles with its %s', (example, config) => {
  const app = new ExampleApp(example)
  onTestFinished(() => app.remove())
  const args = [join(root, 'node_modules/typescript/bin/tsc'), '-p', config]
  expect(spawnSync(process.execPath, args, { cwd: app.folder, encoding: 'utf8' })).toMatchObject({
    stdout: '',
    status: 0,
  })
})
