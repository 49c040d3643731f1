// Counts the visitors from your country. Your own Worker (worker.js) chooses the room.
import { connect } from 'waypost'

const { name } = await (await fetch('/api/room')).json()
const waypost = await connect('/edge')
const room = await waypost.join(name)

function showCount() {
  document.querySelector('#count').textContent = `${room.peers.length + 1} in the room ${name}`
}
room.on('join', showCount)
room.on('leave', showCount)
showCount()
