-- wrk: send the same request again and again. Arguments: method, path, body.
function init(args)
  same = wrk.format(args[1], args[2], wrk.headers, args[3])
end

function request()
  return same
end

require("figures")
