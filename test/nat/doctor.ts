// Opens the diagnostics page (the doctor) behind each type of NAT, and prints a table of the
// results. Fails if the page reports the wrong type of NAT.

import { DASHBOARD, type Lab } from './lab.ts'
import { TYPES } from './pairs.ts'

type Type = (typeof TYPES)[number]

/** A page cannot distinguish a cone NAT from no NAT, or one type of cone NAT from another. */
const EXPECTED: Readonly<Record<Type, readonly [udp: string, nat: RegExp]>> = {
  public: ['ok', /same port for all|None/],
  'full-cone': ['ok', /same port for all/],
  restricted: ['ok', /same port for all/],
  'port-restricted': ['ok', /same port for all/],
  symmetric: ['ok', /symmetric/],
  'udp-blocked': ['bad', /Cannot be checked/],
}

export async function diagnoses(
  lab: Lab,
  print: (line: string) => void,
  isBrief: boolean,
): Promise<string[]> {
  const problems: string[] = []
  print('| NAT | UDP | NAT, as the doctor says | TURN |')
  print('| --- | --- | --- | --- |')

  for (const type of isBrief ? (['symmetric'] as const) : TYPES) {
    const page = await lab.page(`${type}-a`)
    await page.goto(`${DASHBOARD}/#doctor`)
    await page.locator('#findings[aria-busy="false"]').waitFor({ timeout: 60_000 })

    const row = (id: string) => page.locator(`.finding[data-id="${id}"]`)
    const [udp, nat, turn] = await Promise.all([
      row('udp').getAttribute('data-state'),
      row('nat').locator('.what').textContent(),
      row('turn').locator('.what').textContent(),
    ])

    print(`| ${type} | ${udp} | ${nat} | ${turn} |`)

    const [state, words] = EXPECTED[type]
    if (udp !== state || !words.test(nat ?? '')) {
      problems.push(`the doctor misidentified the NAT type ${type}`)
    }

    if (!/^Works/.test(turn ?? '')) {
      problems.push(`no message arrived through TURN behind the NAT type ${type}`)
    }

    await page.context().close()
  }

  return problems
}
