// The Protobuf encoding of Centrifugo's client protocol, which the mobile SDKs use. This file is loaded when the first
// such client connects.
import protobuf from 'protobufjs'
import { refuse } from '../../json/fields.js'
import type { Codec } from './codec.js'

/** The fields that this front end reads or writes, with the protocol's numbers. Other fields are skipped. */
const schema = `
  syntax = "proto3";

  message Command {
    uint32 id = 1; Token connect = 4; Subscribe subscribe = 5; Channel unsubscribe = 6; Publish publish = 7;
    Channel presence = 8; Channel presence_stats = 9; History history = 10; Token refresh = 14; SubRefresh sub_refresh = 15;
  }
  message Token { string token = 1; }
  message SubRefresh { string channel = 1; string token = 2; }
  message Channel { string channel = 1; }
  message History { string channel = 1; int32 limit = 7; bytes since = 8; bool reverse = 9; }
  message Publish { string channel = 1; bytes data = 2; int32 type = 3; }
  message Subscribe {
    string channel = 1; string token = 2; bool recover = 3; string epoch = 6; uint64 offset = 7;
    bool join_leave = 11; bytes tf = 13; int64 flag = 14; int32 type = 15;
  }

  message Reply {
    uint32 id = 1; Error error = 2; Push push = 4; Session connect = 5; Subscribed subscribe = 6;
    Empty unsubscribe = 7; Empty publish = 8; Presence presence = 9; Counts presence_stats = 10; Session refresh = 14;
    Newest history = 11; Expiry sub_refresh = 15;
  }
  message Empty {}
  message Expiry { bool expires = 1; uint32 ttl = 2; }
  message Error { uint32 code = 1; string message = 2; bool temporary = 3; }
  message Session { string client = 1; string version = 2; bool expires = 3; uint32 ttl = 4; uint32 ping = 7; bool pong = 8; }
  message Subscribed {
    bool recoverable = 3; string epoch = 6; repeated Publication publications = 7; bool recovered = 8;
    bool expires = 1; uint32 ttl = 2; bool positioned = 10; bool was_recovering = 12;
  }
  message Newest { repeated Publication publications = 1; string epoch = 2; }
  message Presence { map<string, Member> presence = 1; }
  message Counts { uint32 num_clients = 1; uint32 num_users = 2; }

  message Push { string channel = 2; Publication pub = 4; Change join = 5; Change leave = 6; Ended unsubscribe = 7; }
  message Publication { bytes data = 4; Member info = 5; uint64 offset = 6; map<string, string> tags = 7; }
  message Member { string user = 1; string client = 2; bytes conn_info = 3; bytes chan_info = 4; }
  message Change { Member info = 1; }
  message Ended { uint32 code = 2; string reason = 3; }
`

const { root } = protobuf.parse(schema, { keepCase: true })
const commandType = root.lookupType('Command')
const replyType = root.lookupType('Reply')

/** The Protobuf encoding, in which each command or reply is preceded by its length as a varint. */
export const protobufCodec: Codec = {
  isBinary: true,
  *decode(data) {
    const reader = protobuf.Reader.create(data)
    try {
      while (reader.pos < reader.len) {
        const command = commandType.decode(reader.bytes())
        yield commandType.toObject(command, { longs: Number })
      }
    } catch {
      refuse('the frame is not a list of length-delimited Protobuf commands')
    }
  },
  encode: (reply) => (replyType.encodeDelimited(reply).finish() as Buffer).toString('latin1'),
}
