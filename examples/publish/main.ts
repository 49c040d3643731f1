// A public note in the DHT. Its text is stored under its hash, and a name that only its author can
// update points to the latest hash. Readers verify both, so they need not trust the edge. They need
// no client either, so only the author's page loads one (author.ts).
import { createDhtReader, hasErrorCode } from 'waypost/dht/reader'
import { $, copyLink, showError, showStatus } from '../shared/ui.ts'

const EDGE = '/edge'
const NAME = 'note'
const RETRY_MS = 5_000

const reader = createDhtReader({ edge: EDGE })

// The link names the author, whose id is all that a reader needs. The history remembers across
// reloads that this tab is the author's own.
const isOwn = location.hash === '' || history.state === 'own'

async function read() {
  const { value } = await reader.resolve(location.hash.slice(1), NAME)
  const cid = String(value)
  showNote(new TextDecoder().decode(await reader.get(cid)), cid)
}

// Unlike a room, a call of the DHT gives up during an outage, so we repeat it.
function keepReading() {
  read().then(
    () => showStatus('online'),
    (error) => {
      if (hasErrorCode(error, 'not-found')) {
        $('#missing').hidden = isOwn
        showStatus('online')
      } else {
        showStatus('offline', error)
        setTimeout(keepReading, RETRY_MS)
      }
    },
  )
}

function showNote(text: string, cid: string) {
  $('#note').textContent = text
  $('#cid').textContent = cid
  $<HTMLInputElement>('#link').value = location.href
  $('article').hidden = false
}

async function showForm() {
  const { openAuthor } = await import('./author.ts')
  const author = await openAuthor(EDGE)
  history.replaceState('own', '', `#${author.id}`)

  $('form').hidden = false
  $('form').onsubmit = async (event) => {
    event.preventDefault()
    const button = $<HTMLButtonElement>('[type=submit]')
    Object.assign(button, { disabled: true, textContent: 'Publishing…' })
    showError()

    const text = $<HTMLTextAreaElement>('#draft').value
    await author.publish(NAME, text).then((cid) => showNote(text, cid), showError)
    Object.assign(button, { disabled: false, textContent: 'Publish' })
  }
}

window.onhashchange = () => location.reload()
$('#copy').onclick = copyLink
$('#own').hidden = isOwn

if (isOwn) {
  showForm().then(keepReading, (error) => showStatus('closed', error))
} else {
  keepReading()
}
