// Tests first messages to a user whose one-time prekeys strangers keep taking, and whose list of
// sessions without such a prekey (the replay list) they have almost filled.

import { expect, it } from 'vitest'
import * as t from '../../../protocol/core/base/formats/codec.ts'
import { PREKEYS } from '../../../protocol/mail/crypto/prekeys.ts'
import { MAIL_REPLAY_LIST_MAX } from '../../../protocol/mail/limits.ts'
import { MAILBOX_DRAWS_PER_ADDRESS_MAX } from '../../../protocol/mail/mailbox/limits.ts'
import { openCorrespondent } from '../../sim/clients/correspondent.ts'
import { HOUR, startTeam, type Tab } from '../../sim/clients/team.ts'

function leaveRoomForOneSession(tab: Tab): Promise<void> {
  return tab.run(async (waypost) => {
    const { storage } = tab.device.team.sdk.getFeatureHost(waypost, 'mail')
    const prekeys = t.decode(PREKEYS, (await storage.get('prekeys')) as Uint8Array)
    const entry = {
      sessionPrefix: new Uint8Array(10),
      senderPrefix: new Uint8Array(6),
      eraseHour: prekeys.signed[0]?.eraseHour,
    }

    const replayList = Array(MAIL_REPLAY_LIST_MAX - 1).fill(entry)
    await storage.commit(new Map([['prekeys', t.encode(PREKEYS, { ...prekeys, replayList })]]))
  })
}

/** After this, the tab's user gets no more one-time prekeys of the owner. */
function exhaustOneTimePrekeys(tab: Tab, owner: string): Promise<void> {
  return tab.run(async (waypost) => {
    const { edge } = tab.device.team.sdk.getFeatureHost(waypost, 'mail')
    for (let draw = 0; draw < MAILBOX_DRAWS_PER_ADDRESS_MAX; draw++) {
      await edge.fetch(`v1/mailboxes/${owner}/prekeys`)
    }
  })
}

it('delivers a first message that finds the replay list full', async () => {
  const team = await startTeam()
  const { tab, id: to } = await openCorrespondent(team.device('bob'))
  await leaveRoomForOneSession(tab)
  await tab.close()

  const mallory = await openCorrespondent(team.device('mallory'))
  const ada = await openCorrespondent(team.device('ada'))
  for (const sender of [mallory, ada]) {
    await exhaustOneTimePrekeys(sender.tab, to)
    await sender.send(sender.tab.device.userId, { to })
  }

  const bob = await openCorrespondent(team.device('bob'))
  expect(bob.messages).toEqual(['mallory'])

  // Ada gets no one-time prekey for her next attempt either.
  await exhaustOneTimePrekeys(ada.tab, to)
  await team.until(() => bob.messages.length === 2, HOUR)
  expect(bob.messages).toEqual(['mallory', 'ada'])
})
