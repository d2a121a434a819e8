// The runner loads this file before each unit test, so that the quick suite never comes to need a port or a process.
import { ChildProcess } from 'node:child_process'
import { Server, Socket } from 'node:net'

const refuse = (what: string, folder: string) => (): never => {
  throw new Error(`a unit test must not ${what}: move the test to test/${folder}`)
}

Server.prototype.listen = refuse('open a port', 'integration')
Socket.prototype.connect = refuse('open a connection', 'integration')
Object.assign(ChildProcess.prototype, { spawn: refuse('start a process', 'process') })
