import { readFileSync } from 'node:fs'
import { signToken } from 'carillon'
import { connect } from 'carillon/client'
import type { User } from '../messages.js'

const secret = readFileSync('jwt-secret', 'utf8')
const expiresIn = Number(process.env.TOKEN_SECONDS ?? 600)

export const servers = (process.env.CARILLON_SERVER ?? 'http://127.0.0.1:7400').split(',')

export const bus = connect({ servers, token: process.env.CARILLON_API_KEY })

export function tokenFor({ id, name }: User) {
  const publish = ['typing', 'presence:chat']
  const subscribe = [...publish, 'chat', 'metric:*', `user:${id}`]
  return signToken({ sub: id, info: { name }, sender: true, subscribe, publish, patterns: true }, secret, { expiresIn })
}
