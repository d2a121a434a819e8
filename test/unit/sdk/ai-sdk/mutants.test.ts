import { test } from 'tap'
import { chatMutants, mutateChat } from '../../../simulation/chat/mutants.js'

test('every mutant of the chat still matches its file', (t) => {
  for (const name of Object.keys(chatMutants)) t.doesNotThrow(() => mutateChat(name), name)
  t.end()
})
