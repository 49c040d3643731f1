// Runs the commands in docs/operations.md against a real edge, exactly as written and in their
// order.

import { spawn } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, beforeAll, expect, it } from 'vitest'
import { secretBytes } from '../../../protocol/core/admission/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { root } from '../../../scripts/paths.ts'
import { ADMIN_TOKEN, CLI } from '../../support/servers/cli.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'

const PEER = peerIdText(crypto.getRandomValues(new Uint8Array(32)))
const NEEDS_MORE = '# Needs your Cloudflare account'
const folder = mkdtempSync(join(tmpdir(), 'waypost-operations-'))
let edge: LocalEdge
let webhook: Webhook

beforeAll(async () => {
  webhook = await Webhook.start()
  edge = await LocalEdge.start({ vars: { ADMIN_TOKEN, ALERT_URL: webhook.url, ICE_SERVERS: '[]' } })
})
afterAll(async () => {
  webhook?.stop()
  await edge?.stop()
  rmSync(folder, { recursive: true })
})

const page = readFileSync(join(root, 'docs', 'operations.md'), 'utf8')
const blocks = [...page.matchAll(/^```(\w*)\n([\s\S]*?)^```$/gm)].map(
  ([, language, text = '']) => ({
    language,
    text,
  }),
)
const commandsOf = (needsMore: boolean) =>
  blocks
    .filter(({ language, text }) => language === 'sh' && text.startsWith(NEEDS_MORE) === needsMore)
    .flatMap(({ text }) => text.trim().split(/(?<!\\)\n/))

/** Resolves to the command's output. An event stream is closed after its first event. */
function run(command: string): Promise<string> {
  const env = { ...process.env, EDGE: edge.url, ADMIN_TOKEN, PEER }
  const line = command.replace('npx waypost', `"${process.execPath}" "${CLI}"`)
  const child = spawn('bash', ['-c', line], { env, cwd: folder })
  let output = ''

  for (const stream of [child.stdout, child.stderr]) {
    stream.on('data', (chunk) => {
      output += chunk
      if (output.includes('event: ')) {
        child.kill()
      }
    })
  }

  return new Promise((resolve) => child.on('close', () => resolve(output)))
}

/** For each command, a fragment of its text and the output that it should print. */
const EXPECTED: readonly (readonly [string, RegExp])[] = [
  ['blacklist"', new RegExp(`"id":"${PEER}".*"note":"sends spam"`)],
  ['blacklist?', new RegExp(`"entries":\\[\\{"id":"${PEER}"`)],
  ['DELETE', /^$/],
  ['audit', /"action":"DELETE .network.blacklist.*"action":"POST .network.blacklist"/],
  ['doctor', /\[ok\] Receive the mail[\s\S]*This machine connects/],
  ['alerts/test', /^$/],
  ['network/metrics', /"stepMs":86400000/],
  ['backup "', /^Saved \d+ rows of \d+ objects?/],
  ['restore', /Skipped \d+ objects? with data/],
  ['--replace', /^Restored [1-9]\d* objects? in [\d.]+ s\.\n$/],
  ['drill', /The drill passed/],
  ['topology', /"restricted":false|"peers":\[/],
  ['events', /event: /],
]

it('runs each command in docs/operations.md with the documented result', {
  timeout: 240_000,
}, async () => {
  expect(blocks.filter(({ language }) => language === '')).toEqual([])
  const commands = commandsOf(false)
  expect(commands).toHaveLength(EXPECTED.length)

  for (const [at, [part, output]] of EXPECTED.entries()) {
    expect(commands[at]).toContain(part)
    expect(await run(commands[at] as string)).toMatch(output)

    if (part === 'alerts/test') {
      await expect.poll(() => webhook.notices[0]).toMatchObject({ alert: 'test', state: 'started' })
    }
  }
})

it('generates valid secrets with the documented commands, and reports that a local edge has no point-in-time recovery', async () => {
  const commands = commandsOf(true)
  const makers = commands.filter((command) => command.startsWith('openssl rand -base64'))
  expect(makers).toHaveLength(2)

  for (const command of makers) {
    expect(
      secretBytes('PASS_SECRET', (await run(command.replace(/\| npx .*/, ''))).trim()),
    ).toBeDefined()
  }

  // Only objects with data can be restored. The first documented command stores a blacklist entry.
  await run(commandsOf(false)[0] as string)
  const rewind = commands
    .find((command) => command.includes('--at'))
    ?.replace(/--at .*/, `--at ${new Date(Date.now() - 60_000).toISOString()}`)
  await expect
    .poll(() => run(rewind as string), { timeout: 60_000 })
    .toContain('point-in-time recovery works only on Cloudflare')
})
