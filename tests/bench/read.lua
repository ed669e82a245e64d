-- wrk: read the volumes listed-0, listed-1 and so on in a random order. Arguments: their number, the token, a query.
local reads = {}

function init(args)
  wrk.headers["X-Nomad-Token"] = args[2]
  wrk.headers["Content-Type"] = nil
  math.randomseed(wrk.port)
  for number = 1, tonumber(args[1]) do
    reads[number] = wrk.format("GET", "/v1/volume/csi/listed-" .. (number - 1) .. "?" .. args[3])
  end
end

function request()
  return reads[math.random(#reads)]
end

require("figures")
