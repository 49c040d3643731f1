// The author's page. The visitor writes as Ada, and Bob looks up her note after each step.
import { type HandleState, hasErrorCode } from 'waypost'
import { $, el, showError } from '../shared/ui.ts'
import { openAda, openBob } from './peers.ts'

/** For this long after an update, the edge may still answer with the previous version. */
const CACHED_MS = 5_000
const LOOKUPS_SHOWN = 4

const draft = $<HTMLTextAreaElement>('#draft')

export async function showAuthorPage(edge: string, name: string) {
  const bob = openBob(edge, name)
  let ada = await openAda(edge, name)
  let isAdaOnline = true

  async function publish() {
    const version = await ada.publish(draft.value)
    localStorage.hasPublished = true

    const found = await lookUp()
    if (found === undefined || found.version < version) {
      setTimeout(() => run('Looking up…', lookUp), CACHED_MS)
    }
  }

  async function lookUp() {
    const startedAtMs = performance.now()

    try {
      const found = await bob.lookUp(ada.id)
      const tookMs = Math.round(performance.now() - startedAtMs)
      const when = isAdaOnline ? '' : ', while Ada was offline'

      $('#found').textContent = found.text
      log(`Found version ${found.version} in ${tookMs} ms${when}.`)
      return found
    } catch (error) {
      if (!hasErrorCode(error, 'not-found')) {
        throw error
      }

      $('#found').textContent = ''
      log('Found nothing. The note has expired, so publish it again.')
      return undefined
    }
  }

  async function toggleAda() {
    if (isAdaOnline) {
      await ada.close()
    } else {
      ada = await openAda(edge, name)
    }

    isAdaOnline = !isAdaOnline
    showAda(isAdaOnline)
    await lookUp()
  }

  history.replaceState('own', '', `#${ada.id}`)
  $('#author').hidden = false
  $('#toggle').onclick = () => run('Looking up…', toggleAda)
  $('#look-up').onclick = () => run('Looking up…', lookUp)
  $('form').onsubmit = (event) => {
    event.preventDefault()
    void run('Publishing…', publish)
  }

  // On the first visit, Ada publishes the note that the form starts with.
  if (localStorage.hasPublished) {
    await run('Looking up…', async () => {
      draft.value = (await lookUp())?.text ?? draft.value
    })
  } else {
    await run('Publishing…', publish)
  }
}

/** The steps take turns, so Ada cannot go offline while she is publishing. */
let lastStep = Promise.resolve()

/** Runs a step, and shows its progress and its error. */
function run(progress: string, step: () => Promise<unknown>): Promise<void> {
  lastStep = lastStep.then(async () => {
    showPill('#status', 'loading', progress)
    showError()

    try {
      await step()
      showPill('#status', 'online', 'Ready')
    } catch (error) {
      showPill('#status', 'closed', 'Failed')
      showError(error as Error)
    }
  })

  return lastStep
}

function showAda(isOnline: boolean) {
  showPill('#ada-state', isOnline ? 'online' : 'closed', isOnline ? 'Online' : 'Offline')
  $('#toggle').textContent = isOnline ? 'Take Ada offline' : 'Bring Ada back'
  $<HTMLButtonElement>('[type=submit]').disabled = !isOnline
  draft.disabled = !isOnline
}

function showPill(selector: string, look: HandleState, text: string) {
  Object.assign($(selector), { className: `status ${look}`, textContent: text })
}

function log(text: string) {
  $('#lookups').prepend(el('li', '', text))
  $('#lookups').children[LOOKUPS_SHOWN]?.remove()
}
