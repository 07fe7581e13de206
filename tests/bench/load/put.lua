-- Requests for wrk: PUTs with distinct keys and bodies. Arguments: kind (safe, vault, etcd or kube), bytes of a value,
-- a word that no other wrk of this run has, how many keys to go through, and how their names begin (safe and vault).
-- The token is in BENCH_TOKEN.
local first, second, third, body_head, body_tail, filler, stem
local word, keys, count, kind = "", 1, 0, "safe"

local function base64_length(size)
  return math.floor((size + 2) / 3) * 4
end

function init(args)
  kind = args[1]
  local size = tonumber(args[2])
  word, keys, stem = args[3], tonumber(args[4]), args[5]
  -- 12 hexadecimal digits are valid base64 themselves: they make each value another one.
  local padding = ({ [0] = "", [1] = "==", [2] = "=" })[size % 3]
  filler = string.rep("A", base64_length(size) - 12 - #padding) .. padding
  local host = "Host: 127.0.0.1\r\nContent-Type: application/json\r\n"
  local token = "Authorization: Bearer " .. (os.getenv("BENCH_TOKEN") or "") .. "\r\n"
  if kind == "safe" then
    body_head, body_tail = '{"fields":{"value":"', '"},"grants":["demo/web"]}'
    local length = #body_head + 12 + #filler + #body_tail
    first = "PUT /v1/secrets/bench/"
    second = " HTTP/1.1\r\n" .. host .. token .. "Content-Length: " .. length .. "\r\nIdempotency-Key: "
  elseif kind == "vault" then
    body_head, body_tail = '{"data":{"value":"', '"}}'
    local length = #body_head + 12 + #filler + #body_tail
    first = "PUT /v1/secret/data/bench/"
    second = " HTTP/1.1\r\n" .. host .. token .. "Content-Length: " .. length .. "\r\n\r\n"
  elseif kind == "kube" then
    body_head, body_tail = '"},"data":{"value":"', '"}}'
    local begin = '{"apiVersion":"v1","kind":"Secret","metadata":{"name":"'
    local length = #begin + #"bench-000000" + #body_head + 12 + #filler + #body_tail
    first = "PUT /api/v1/namespaces/bench/secrets/"
    second = " HTTP/1.1\r\n" .. host .. token .. "Content-Length: " .. length .. "\r\n\r\n" .. begin
  else
    body_head, body_tail = '","value":"', '"}'
    local length = #'{"key":"' + 16 + #body_head + 12 + #filler + #body_tail
    first = "POST /v3/kv/put HTTP/1.1\r\n" .. host .. "Content-Length: " .. length .. "\r\n\r\n" .. '{"key":"'
  end
end

function request()
  count = count + 1
  local value = string.format("%012x", count) .. filler
  if kind == "safe" then
    local name = stem .. "-" .. (count % keys)
    local id = word .. string.format("-%016x", count)
    return first .. name .. second .. id .. "\r\n\r\n" .. body_head .. value .. body_tail
  end
  if kind == "vault" then
    return first .. stem .. "-" .. (count % keys) .. second .. body_head .. value .. body_tail
  end
  if kind == "kube" then
    local name = string.format("bench-%06d", count % keys)
    return first .. name .. second .. name .. body_head .. value .. body_tail
  end
  -- The word is 8 hexadecimal digits, so that word and number are 16 letters of base64.
  return first .. word .. string.format("%08x", count % keys) .. body_head .. value .. body_tail
end

function done(summary, latency, _)
  local e = summary.errors
  io.write(string.format(
    'BENCH {"requests":%d,"seconds":%f,"status":%d,"broken":%d,"p50":%f,"p99":%f}\n',
    summary.requests, summary.duration / 1e6, e.status, e.connect + e.read + e.write + e.timeout,
    latency:percentile(50) / 1e3, latency:percentile(99) / 1e3))
end
