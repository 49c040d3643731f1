// A public note in the DHT. Its text is stored under its hash, and a name that only its author can
// update points to the latest hash. Readers verify both, so they need not trust the edge.
import { createClient, hasErrorCode } from 'waypost'
import { openDht } from 'waypost/dht'
import { $, copyLink, showError, showStatus } from '../shared/ui.ts'

const NAME = 'note'
const RETRY_MS = 5_000

// A name belongs to an identity, so this browser keeps its own for the next visit.
const waypost = createClient({ edge: '/edge', identity: 'author' })
waypost.on('state', showStatus)

// Neither of these needs the edge.
const { id } = await waypost.ready
const dht = await openDht(waypost)

// The link names the author, whose id is all that a reader needs.
const author = location.hash.slice(1) || id
history.replaceState(null, '', `#${author}`)
window.onhashchange = () => location.reload()
$<HTMLInputElement>('#link').value = location.href
$('#copy').onclick = copyLink

async function publish(text: string) {
  const cid = await dht.put(new TextEncoder().encode(text))
  await dht.publish(NAME, cid)
  showNote(text, cid)
}

async function read() {
  const { value } = await dht.resolve(author, NAME)
  const cid = String(value)
  showNote(new TextDecoder().decode(await dht.get(cid)), cid)
}

function showNote(text: string, cid: string) {
  $('#note').textContent = text
  $('#cid').textContent = cid
  $('article').hidden = false
}

const isOwn = author === id
$('#own').hidden = isOwn
$('form').hidden = !isOwn
$('form').onsubmit = async (event) => {
  event.preventDefault()
  const button = $<HTMLButtonElement>('[type=submit]')
  Object.assign(button, { disabled: true, textContent: 'Publishing…' })

  await publish($<HTMLTextAreaElement>('#draft').value).then(() => showError(), showError)
  Object.assign(button, { disabled: false, textContent: 'Publish' })
}

// Unlike a room, a call of the DHT gives up during an outage, so we repeat it.
function keepReading() {
  read().then(
    () => showError(),
    (error) => {
      const isMissing = hasErrorCode(error, 'not-found')
      $('#missing').hidden = isOwn || !isMissing
      showError(isMissing ? undefined : error)

      if (!isMissing) {
        setTimeout(keepReading, RETRY_MS)
      }
    },
  )
}
keepReading()
