// Tests the checks that stop a deployment: invalid values, unknown setting names, and secrets in a
// configuration file.

import { spawnSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { root } from '../../../scripts/paths.ts'
import { read } from '../../../scripts/repository/repository-files.ts'
import {
  invalidSettings,
  problemsInVars,
  selfHostingProblems,
} from '../../../scripts/wrangler-vars.ts'

describe('the vars of a configuration file', () => {
  it('accepts valid settings', () => {
    expect(
      problemsInVars({ ROOM_PEERS_MAX: 1_000, NETWORK_VIEW: 'open', DHT_REGIONS: '' }),
    ).toEqual([])
  })

  it('lists every invalid setting together with its valid values', () => {
    expect(
      problemsInVars({
        ROOM_PEERS_MAX: 0,
        ROOM_PEER_MAX: 5,
        NETWORK_VIEW: 'all',
        PASS_SECRET: 'x'.repeat(43),
      }),
    ).toEqual([
      expect.stringMatching(/^ROOM_PEER_MAX is no setting of this edge; write ROOM_PEERS_MAX/),
      'PASS_SECRET is a secret and must be in no file: `npx wrangler secret put PASS_SECRET` sets it',
      'ROOM_PEERS_MAX must be a whole number from 1 to 30000, not 0',
      'NETWORK_VIEW must be one of admin, open, not all',
    ])
  })

  it.each([invalidSettings, selfHostingProblems])(
    "tells an application's own vars from misspelt settings (%#)",
    (check) => {
      expect(check({ APP_ORIGIN: 'https://app.example', DATABASE_URL: 'db' })).toEqual([])
      expect(check({ ORIGIN: 'mine', ORIGINS: 'https://app.example' })).toEqual([])
      expect(check({ ORIGIN: '', ORIGNIS: '', origins: '' })).toEqual([
        expect.stringContaining('ORIGIN is no setting of this edge; write ORIGINS'),
        expect.stringContaining('ORIGNIS is no setting of this edge; write ORIGINS'),
        expect.stringContaining('origins is no setting of this edge; write ORIGINS'),
      ])
    },
  )

  it('accepts only one source of TURN credentials', () => {
    const coturn = { TURN_URLS: 'turn:turn.example' }
    expect(problemsInVars(coturn)).toEqual([])
    expect(problemsInVars({ ...coturn, TURN_KEY_ID: 'key' })).toEqual([
      'TURN_KEY_ID and TURN_URLS are both set, but only one TURN provider can be used',
    ])
  })

  it('rejects any invalid ICE server, because browsers would refuse the whole list', () => {
    const problems = (...ICE_SERVERS: object[]) => problemsInVars({ ICE_SERVERS }).length
    const turn = { username: 'name', credential: 'word' }
    for (const good of [
      { urls: 'stun:stun.example' },
      { urls: ['stun:[::1]:3478', 'stuns:stun.example:5349'] },
      {
        urls: ['turn:turn.example:3478?transport=tcp', 'turns:turn.example', 'stun:turn.example'],
        ...turn,
      },
    ]) {
      expect(problems(good), JSON.stringify(good)).toBe(0)
    }

    for (const bad of [
      { urls: 'turn:turn.example' },
      { urls: 'turn:turn.example', username: 'name' },
      { urls: 'stun:stun.example?transport=udp' },
      { urls: 'stun:stun.example:65536' },
      { urls: 'turn:turn.example?transport=sctp', ...turn },
      { urls: 'stun:a:b:c' },
      { urls: 'stun:stun.example', user: 'name' },
    ]) {
      expect(problems({ urls: 'stun:stun.example' }, bad), JSON.stringify(bad)).toBe(1)
    }
  })

  it('rejects a trace collector URL that contains a password', () => {
    expect(problemsInVars({ TRACE_COLLECTOR: 'https://collector.example/v1/traces' })).toEqual([])
    expect(problemsInVars({ TRACE_COLLECTOR: 'https://me:word@collector.example' })).toHaveLength(1)
  })

  it('stops `wrangler deploy` if a setting is invalid', () => {
    expect(read('wrangler.toml')).toContain('command = "npm run --silent check:settings && ')
    const folder = mkdtempSync(join(tmpdir(), 'waypost-toml-'))

    try {
      const wrong = join(folder, 'wrangler.toml')
      writeFileSync(
        wrong,
        'name = "w"\ncompatibility_date = "2026-10-23"\n[vars]\nPROOF_OF_WORK_BITS = 99\n',
      )
      const check = [join(root, 'scripts', 'check-settings.ts'), wrong]
      const { status, stderr } = spawnSync(process.execPath, check, { encoding: 'utf8' })
      expect([status, stderr]).toEqual([
        1,
        'settings: PROOF_OF_WORK_BITS must be a whole number from 0 to 22, not 99\n',
      ])
    } finally {
      rmSync(folder, { recursive: true })
    }
  })
})
