// The Doctor page, which explains why this browser can or cannot connect. It runs its checks when
// it opens, and again on request.

import { openParts } from '../../client/core/client-parts.ts'
import { gather } from '../../client/core/webrtc/local-network.ts'
import { DEFAULT_NETWORK as NETWORK } from '../../protocol/core/base/names.ts'
import { type NatType, natOf } from '../../protocol/core/webrtc/paths/nat.ts'
import { announce, button, make, onSubmit, panel, setText, type Tone, VERBATIM } from '../dom.ts'
import type { Page } from '../router.ts'
import { cryptoFinding, policyFinding, storageFinding } from './device-checks.ts'
import {
  clockFinding,
  edgeFinding,
  fetchEdgeInfo,
  passFinding,
  socketFinding,
  tokenFinding,
} from './edge-checks.ts'
import { type Finding, reportOf, type State, verdictOf } from './finding.ts'
import { natFinding, turnFinding, UDP_UNKNOWN, udpFinding, webrtcFinding } from './webrtc-checks.ts'

const BADGES: Readonly<Record<State, readonly [Tone, string]>> = {
  ok: ['good', 'OK'],
  warn: ['relay', 'Warning'],
  bad: ['bad', 'Failed'],
}
const COPIED_FOR_MS = 2_000

const verdict = make('p', { class: 'doctor-verdict', id: 'verdict' })
const rerun = button('Run again', runChecks, { class: 'primary' })
const copy = button('Copy report', copyReport)
const token = make('input', { id: 'doctor-token', type: 'password', ...VERBATIM })
const check = make('button', { type: 'submit' }, 'Check')
/** Shown only on a closed edge. The token stays in this field, and is never part of the report. */
const tokenForm = make(
  'form',
  { class: 'field', hidden: '' },
  make('label', { for: 'doctor-token' }, 'A user’s token (optional)'),
  make('span', { class: 'joined-input' }, token, check),
)
const list = make('ul', { class: 'findings', id: 'findings', 'aria-label': 'Results' })
const report = make('pre', { id: 'report' })
const details = make(
  'details',
  { id: 'report-details' },
  make('summary', {}, 'Text report (no secrets or full IP addresses)'),
  report,
)

export function open(container: HTMLElement): Page {
  const actions = make('div', { class: 'doctor-actions' }, rerun, copy)
  container.append(
    panel(
      { id: 'doctor-panel', title: 'Doctor', class: 'doctor' },
      verdict,
      actions,
      onSubmit(tokenForm, runChecks),
      list,
      details,
    ),
  )
  void runChecks()
  return { show() {}, hide() {} }
}

function rowOf({ id, state, title, what, advice }: Finding): HTMLElement {
  const [tone, label] = BADGES[state]
  return make(
    'li',
    { class: 'finding', 'data-id': id, 'data-state': state },
    make('h3', { class: 'title' }, title),
    make('p', { class: 'badge', 'data-tone': tone }, label),
    make('p', { class: 'what' }, what),
    ...(advice === undefined ? [] : [make('p', { class: 'advice' }, advice)]),
  )
}

/** Runs the checks in dependency order, and yields each result as soon as it is known. */
async function* checks(about: { version: string }): AsyncGenerator<Finding> {
  const result = await fetchEdgeInfo(NETWORK)
  const info = 'value' in result ? result.value : undefined
  about.version = info?.version.software ?? 'unknown'
  yield edgeFinding(result)
  const parts = await openParts([new URL('.', location.href)], undefined, {
    network: NETWORK,
    notDirect: 'relay-only',
    iceServers: undefined,
    joinTimeoutMs: undefined,
    traceparent: undefined,
  })
  try {
    const { finding, pass } = await passFinding(parts.edges.current, info?.challenge ?? '')
    yield await socketFinding(NETWORK, parts.identity, pass)
    yield finding
    let credentials = pass
    if (info !== undefined && info.access !== 'open' && pass !== undefined) {
      tokenForm.hidden = false
      const checked = await tokenFinding(NETWORK, pass, token.value.trim())
      credentials = checked.credentials
      yield checked.finding
    }
    const webrtc = webrtcFinding()
    yield webrtc
    let nat: NatType | undefined
    // These checks need the edge's list of ICE servers.
    if (webrtc.state === 'ok' && info === undefined) yield UDP_UNKNOWN
    if (webrtc.state === 'ok' && info !== undefined) {
      const gathered = await gather(info.iceServers).catch(() => undefined)
      if (gathered !== undefined) {
        nat = natOf(gathered)
        yield udpFinding(nat, gathered)
        yield natFinding(nat, gathered)
      }
      yield await turnFinding(NETWORK, info.turn === true, credentials, nat)
    }
    yield clockFinding(info?.aheadMs)
    yield cryptoFinding(parts.suite.status)
  } finally {
    parts.edges.close()
    await parts.release()
  }
  yield await storageFinding()
  yield await policyFinding()
}

async function runChecks(): Promise<void> {
  const setBusy = (isBusy: boolean) => {
    for (const control of [rerun, copy, check]) control.disabled = isBusy
    list.setAttribute('aria-busy', `${isBusy}`)
  }
  setBusy(true)
  list.replaceChildren()
  setText(verdict, 'Running checks…')
  const about = {
    edge: location.host,
    version: 'unknown',
    browser: navigator.userAgent,
    at: new Date(),
  }
  const findings: Finding[] = []
  for await (const finding of checks(about)) {
    findings.push(finding)
    list.append(rowOf(finding))
  }
  setText(verdict, verdictOf(findings))
  announce(verdictOf(findings))
  setText(report, reportOf(about, findings))
  setBusy(false)
}

async function copyReport(): Promise<void> {
  try {
    await navigator.clipboard.writeText(report.textContent ?? '')
  } catch {
    // The clipboard is unavailable, so select the text for copying by hand.
    details.open = true
    getSelection()?.selectAllChildren(report)
    return
  }
  setText(copy, 'Copied')
  announce('Report copied')
  setTimeout(() => setText(copy, 'Copy report'), COPIED_FOR_MS)
}
