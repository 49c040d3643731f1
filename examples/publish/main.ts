// A public note in the DHT. Its text is stored under its hash, and a name that only its author can
// update points to the latest hash. Readers verify both, so they need not trust the edge. Whoever
// follows the link needs no client either, so only the author's page loads one (author.ts).
import { createDhtReader, hasErrorCode } from 'waypost/dht/reader'
import { $, copyLink, showStatus } from '../shared/ui.ts'

const EDGE = '/edge'
const NAME = 'note'
const RETRY_MS = 5_000

const reader = createDhtReader({ edge: EDGE })

// The link names the author, whose id is all that a reader needs. The history remembers across
// reloads that this tab is the author's own.
const isOwn = location.hash === '' || history.state === 'own'

async function read() {
  const { value } = await reader.resolve(location.hash.slice(1), NAME)
  $('#note').textContent = new TextDecoder().decode(await reader.get(String(value)))
  $('#note').hidden = false
}

// Unlike a room, a call of the DHT gives up during an outage, so we repeat it.
function keepReading() {
  read().then(
    () => showStatus('online'),
    (error) => {
      if (hasErrorCode(error, 'not-found')) {
        $('#missing').hidden = false
        showStatus('online')
      } else {
        showStatus('offline', error)
        setTimeout(keepReading, RETRY_MS)
      }
    },
  )
}

window.onhashchange = () => location.reload()
$('#copy').onclick = copyLink
$('#own').hidden = isOwn

if (isOwn) {
  import('./author.ts')
    .then(({ showAuthorPage }) => showAuthorPage(EDGE, NAME))
    .catch((error) => showStatus('closed', error))
} else {
  keepReading()
}
