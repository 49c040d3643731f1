// Runs the doctor's checks (client/core/doctor) in this browser, against the edge that served it.

import { runChecks } from '../../client/core/doctor/checks.ts'
import type { Platform } from '../../client/core/doctor/examination.ts'
import { describeVerdict, type Finding, findingText } from '../../client/core/doctor/finding.ts'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import { BROWSER_CHECKS } from './device-checks.ts'
import { webrtcProbes } from './webrtc-probes.ts'

/**
 * Calls `onFinding` with each result as soon as it is known, and resolves to a verdict and a
 * report. The user's token is needed only on a closed edge, and is never part of the report.
 */
export async function examineBrowser(token: string, onFinding: (finding: Finding) => void) {
  const findings: Finding[] = []
  for await (const finding of runChecks(browserPlatform(token))) {
    findings.push(finding)
    onFinding(finding)
  }

  const verdict = describeVerdict('This browser', findings)
  const lines = [
    `Waypost doctor, ${new Date().toISOString()}`,
    `edge ${location.host}`,
    navigator.userAgent,
    '',
    verdict,
    '',
    ...findings.map(findingText),
  ]

  return { verdict, report: `${lines.join('\n')}\n` }
}

function browserPlatform(token: string): Platform {
  return {
    url: new URL('.', location.href),
    network: DEFAULT_NETWORK,
    token,
    tokenAdvice: 'To check a user’s access and TURN as well, enter a token above.',
    udp: webrtcProbes(),
    checks: BROWSER_CHECKS,
    explainSilence: () => ({
      what: `The edge did not respond.${navigator.onLine ? '' : ' The browser is offline.'}`,
      advice: 'Check whether other sites load, and try again.',
    }),
  }
}
