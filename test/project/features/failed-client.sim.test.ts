// Tests that the features' calls say why their client has closed.

import { expect, it } from 'vitest'
import type { ReadyWaypost } from '../../../client/index.ts'
import { createFile } from '../../features/documents/simulated-file.ts'
import { errorCode, startTeam } from '../../sim/clients/team.ts'

it.each(['signed-out', 'closed'])('rejects new calls of features with `%s`', async (code) => {
  const team = await startTeam()
  const { sdk } = team
  const { waypost: bob } = await team.device('bob').open()
  const tab = await team.device('ada').open()
  const file = await tab.run((waypost) => sdk.attachments.upload(waypost, createFile()))

  await tab.run((waypost) => (code === 'closed' ? waypost.close() : waypost.signOut()))

  const calls: Record<string, (waypost: ReadyWaypost) => Promise<unknown>> = {
    send: (waypost) => waypost.channel('dm').send('Hi', { to: bob.id }),
    request: (waypost) => waypost.channel('dm').request('Hi', { to: bob.id }),
    openTopic: (waypost) => sdk.openTopic(waypost, 'news').ready,
    openDocument: (waypost) => sdk.openPrivateDocument(waypost, 'notes').ready,
    openRoomDocument: (waypost) => sdk.openDocument(waypost.room('lobby')).ready,
    listDocuments: (waypost) => sdk.listDocuments(waypost),
    upload: (waypost) => sdk.attachments.upload(waypost, createFile()),
    download: (waypost) => sdk.attachments.download(waypost, file),
    findUser: (waypost) => sdk.findUser(waypost, 'bob'),
    listDevices: (waypost) => sdk.listDevices(waypost),
  }

  for (const [name, call] of Object.entries(calls)) {
    expect.soft(await errorCode(tab.run(call)), name).toBe(code)
  }
})
