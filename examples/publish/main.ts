// A public note in the DHT. Its text is stored under its hash, and a name that only its author can
// update points to the latest hash. Readers verify both, so they need not trust the edge.
import { connect, WaypostError } from 'waypost'
import { openDht } from 'waypost/dht'
import { $, copyLink, fail, showError, showStatus } from '../shared/ui.ts'

const NAME = 'note'

// A name belongs to an identity, so this browser keeps its own for the next visit.
const waypost = await connect('/edge', { identity: 'author' }).catch(fail)
const dht = await openDht(waypost).catch(fail)
dht.on('state', showStatus)
showStatus(dht.state)

// The link names the author, whose id is all that a reader needs.
const author = location.hash.slice(1) || waypost.id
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

const isOwn = author === waypost.id
$('#own').hidden = isOwn
$('form').hidden = !isOwn
$('form').onsubmit = async (event) => {
  event.preventDefault()
  const button = $<HTMLButtonElement>('[type=submit]')
  Object.assign(button, { disabled: true, textContent: 'Publishing…' })

  await publish($<HTMLTextAreaElement>('#draft').value).then(() => showError(), showError)
  Object.assign(button, { disabled: false, textContent: 'Publish' })
}

await read().catch((error) => {
  if (error instanceof WaypostError && error.code === 'not-found') {
    $('#missing').hidden = isOwn
  } else {
    showError(error)
  }
})
