// The script of a sample's page. The files in this folder run in the browser.

import { highlight } from './editor.ts'
import { runOnionSample } from './onion.ts'
import { runPeers } from './runner.ts'

document.querySelectorAll('.editor').forEach(highlight)

const isOnionSample = document.querySelector('#onion') !== null
document.querySelector('#run')?.addEventListener('click', isOnionSample ? runOnionSample : runPeers)

// Its peers need some time to get ready, so this sample does not wait for a click.
if (isOnionSample) {
  void runOnionSample()
}
