// Uses the edge that is mounted in this application's own Worker, after checking that the Worker's
// other parts answer too.

import { exercise } from './shared/exercise.js'

async function run() {
  const greeting = await (await fetch('/api/greeting')).text()
  if (greeting !== 'Hello') {
    throw new Error(`The Worker's own object answered: ${greeting}`)
  }
  // If the IPFS routes are in the Worker, they reject this malformed CID with 422.
  const { status } = await fetch('/edge/routing/v1/providers/malformed')
  if (status !== 422) {
    throw new Error(`The IPFS routes answered with status ${status}`)
  }

  const dashboard = await fetch('/edge/')
  if (!dashboard.ok) {
    throw new Error(await dashboard.text())
  }

  return exercise('/edge')
}

globalThis.outcome = run()
