// Tests that `waypost doctor` and `waypost peer` name the real cause of a failure.

import { expect, it } from 'vitest'
import { explainStartError } from '../../../cli/experimental/peer/index.ts'
import { explainFailure } from '../../../cli/features/doctor/journey.ts'
import { CommandError } from '../../../cli/terminal.ts'
import { testTurn } from '../../../cli/turn.ts'
import type { Examination, UdpProbes } from '../../../client/core/doctor/examination.ts'
import { checkUdpAndNat, turnFinding } from '../../../client/core/doctor/udp-checks.ts'
import { errorForCloseCode } from '../../../client/core/edge/socket-error.ts'
import { startPeer } from '../../../client/experimental/peer/index.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { CLOSE_CODE_BASE, REFUSAL } from '../../../protocol/core/wire/frame-registry.ts'

const EDGE = 'http://127.0.0.1:9/'

function checkUdpWith(observeNat: UdpProbes['observeNat']) {
  const examination = {
    platform: { udp: { observeNat } },
    bootstrap: { iceServers: [{ urls: 'stun:stun.example' }] },
  }

  return checkUdpAndNat(examination as unknown as Examination)
}

function adviceFor(error: WaypostError | undefined) {
  return explainFailure(error as WaypostError, false).advice
}

it('the doctor does not say that UDP works if no STUN server has responded', async () => {
  const findings = await checkUdpWith(async () => ({ type: 'unknown', publicAddress: undefined }))
  expect(findings).toMatchObject([{ state: 'warn' }, { state: 'warn' }])
})

it('the doctor says why it could not ask any STUN server', async () => {
  const findings = await checkUdpWith(() => Promise.reject(new Error('getaddrinfo ENOTFOUND')))
  expect(findings).toMatchObject([
    { state: 'warn', what: expect.stringContaining('ENOTFOUND') },
    { state: 'warn' },
  ])
})

it('the doctor says why it could not find a TURN server', async () => {
  expect(turnFinding(await testTurn([{ urls: 'turn:' }]))).toMatchObject({
    state: 'bad',
    what: expect.stringContaining('is not a STUN or TURN URL'),
  })
})

it('the doctor blames the edge if that has answered with an error, whatever its wording', () => {
  const closeCode = CLOSE_CODE_BASE + REFUSAL['edge-busy']
  const busy = errorForCloseCode(new URL(EDGE), closeCode, 'edge-busy the room does not answer')
  expect(adviceFor(busy)).toContain('Check its log')

  const silent = new WaypostError('edge-unreachable', 'could not connect to edge.internal')
  expect(adviceFor(silent)).toContain('proxy or firewall')
})

it.each([
  [{ rooms: [''] }, /^"" is not a valid room/],
  [{ content: ['nonsense'] }, /^expected the invite URL/],
  [{ port: 70_000 }, /^port must be/],
  [{ network: 'not a name' }, /^network is not well formed/],
  [{ identity: '' }, /^identity/],
])('`waypost peer` shows %j as a mistake in its options', async (options, message) => {
  const error = await startPeer(EDGE, options).catch(explainStartError)
  expect(error).toMatchObject({
    message: expect.stringMatching(message),
    hint: expect.stringContaining('--help'),
  })
})

it('`waypost peer` does not blame its options for other failures', () => {
  const bug = new TypeError("Cannot read properties of undefined (reading 'id')")
  expect(explainStartError(bug)).toBe(bug)

  const failure = new WaypostError('storage-failed', 'the disk is full')
  expect(explainStartError(failure)).toBeInstanceOf(CommandError)
  expect(explainStartError(failure)).toMatchObject({ message: failure.message, hint: failure.hint })
})
