// A file drop. A file that is dropped here goes to everybody who has this page open.
import { connect } from 'waypost'

const state = document.querySelector('#state')
const progress = document.querySelector('progress')
const onProgress = (fraction) => {
  progress.value = fraction
}

const waypost = await connect('/edge')
const room = await waypost.join('drop')
const files = room.channel('files')

files.on('file', async (offer) => {
  state.textContent = `Receiving ${offer.name} …`
  const file = await offer.accept({ onProgress }).catch((error) => {
    state.textContent = `${offer.name} did not arrive: ${error.message}`
  })
  if (file === undefined) return
  const link = document.createElement('a')
  link.href = URL.createObjectURL(file)
  link.download = link.textContent = file.name
  const item = document.createElement('li')
  item.append(link)
  document.querySelector('#files').append(item)
  state.textContent = `${file.name} is here.`
})

async function send(file) {
  if (room.peers.length === 0) {
    state.textContent = 'Nobody else is here. Open this page on another device.'
    return
  }
  state.textContent = `Sending ${file.name} …`
  const results = await files.sendFile(file, { onProgress })
  const failure = results.find(({ error }) => error)?.error
  state.textContent = failure
    ? `${file.name} did not reach everybody: ${failure.message}`
    : `${file.name} has arrived.`
}

document.querySelector('input').onchange = ({ target }) => send(target.files[0])
document.ondragover = (event) => event.preventDefault()
document.ondrop = (event) => {
  event.preventDefault()
  send(event.dataTransfer.files[0])
}
