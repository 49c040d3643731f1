// Shows the visitors from your country. Your own Worker (worker.ts) chooses the room.
import { connect } from 'waypost'
import { $, avatar, fail, guestName, showStatus } from '../shared/ui.ts'

const response = await fetch('/api/room').catch(fail)
if (!response.ok) {
  fail(new Error(`The Worker answered with status ${response.status}.`))
}
const roomName: string = (await response.json()).name
$('#room').textContent = roomName

const room = await connect('/edge')
  .join(roomName, { presence: { name: guestName() } })
  .catch(fail)

function render() {
  const { everyone } = room
  showStatus(room.state, room.error)
  $('#faces').replaceChildren(...everyone.slice(0, 20).map(({ presence }) => avatar(presence.name)))
  $('#count').textContent =
    everyone.length === 1 ? 'Only you are here' : `${everyone.length} people are here`
}
room.on('change', render)
render()
